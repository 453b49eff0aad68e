package servers

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/limits"
	"github.com/relay/relay/slot"
)

const (
	// headStart is how long only the preferred host is dialled, so that a healthy cluster costs one connection.
	headStart = 250 * time.Millisecond
	// precedence is how long a silent host keeps a later one from being chosen. Two hosts can be writable, and then the
	// choice must not depend on which is faster.
	precedence = 2 * time.Second
)

// lastPrimary maps a list of hosts to the address that was last found writable. Like a resolver's cache it belongs to
// the process, so that all connections turn to a new primary together.
var lastPrimary sync.Map

// role is what a host has turned out to be.
type role int

const (
	silent role = iota // no answer yet
	failed
	standby
	readOnly // not in recovery, with default_transaction_read_only
	writable
)

// roleOf needs no query: since version 14 the server reports both settings at login.
func roleOf(conn *pgx.Conn) role {
	switch reported := conn.PgConn().ParameterStatus; {
	case reported("in_hot_standby") == "on":
		return standby
	case reported("default_transaction_read_only") == "on":
		return readOnly
	}
	return writable
}

// candidate is one host in the search for the primary.
type candidate struct {
	address
	wasPrimary bool // it was the primary at the last search
	role       role
	conn       *pgx.Conn
	err        error
}

// candidates are in the order of preference: the last primary, then as in the URL.
type candidates []candidate

// noHost stands for an index of candidates where no host qualifies.
const noHost = -1

// connectPrimary connects to the primary among several hosts. The driver would try one after the other, so that a
// silent host uses up the caller's time, and would settle for a standby.
//
// The host that was last found writable is preferred, and then the order of the URL counts. A former primary is
// refused; to know those, all hosts are inspected first unless one has answered lately.
func (s Config) connectPrimary(ctx context.Context, all *pgx.ConnConfig) (*pgx.Conn, error) {
	hostSurvey := s.survey(all)
	if hostSurvey != nil && hostSurvey.outOfTouch() {
		hostSurvey.ask(ctx, s, all)
	}
	hosts := candidatesOf(all)
	chosen := hosts.search(ctx, func(ctx context.Context, at address) (*pgx.Conn, error) {
		return hostSurvey.dial(ctx, s, all, at)
	})
	if chosen == noHost {
		hosts.hangUpExcept(ctx, noHost)
		return nil, hosts.noPrimary()
	}
	preferred := hosts[0]
	if passedOver := chosen != 0; passedOver && s.onlyFull(ctx, all, preferred) {
		hosts.hangUpExcept(ctx, noHost)
		return nil, preferred.err // it is still the primary, so no other host may take its place
	}
	hosts.hangUpExcept(ctx, chosen)
	host := hosts[chosen]
	if host.role == writable && !host.wasPrimary {
		lastPrimary.Store(where(all), host.address)
	}
	return host.conn, nil
}

// candidatesOf returns the hosts of the database URL in its order, but with the last primary first.
func candidatesOf(all *pgx.ConnConfig) (hosts candidates) {
	primary, _ := lastPrimary.Load(where(all))
	for _, at := range addresses(all) {
		if at == primary {
			hosts = slices.Insert(hosts, 0, candidate{address: at, wasPrimary: true})
		} else {
			hosts = append(hosts, candidate{address: at})
		}
	}
	return hosts
}

// hangUpExcept closes the connections that search has opened, but for that of the host at index keep.
func (hosts candidates) hangUpExcept(ctx context.Context, keep int) {
	for i, h := range hosts {
		if i != keep && h.conn != nil {
			HangUp(ctx, h.conn)
		}
	}
}

// onlyFull reports whether h is the last primary, still is writable, and has failed merely for lack of a free
// connection. That is no reason to turn to another writable host. It asks over a replication connection, which has a
// limit of its own.
func (s Config) onlyFull(ctx context.Context, all *pgx.ConnConfig, h candidate) bool {
	_, superseded := s.survey(all).successor(h.address)
	fullLastPrimary := h.wasPrimary && NoFreeConnection(h.err)
	if superseded || !fullLastPrimary {
		return false
	}
	config := narrow(all, h.address)
	config.RuntimeParams["replication"] = "database"
	conn, err := s.dial(ctx, config)
	if err != nil {
		return false
	}
	defer HangUp(ctx, conn)
	return roleOf(conn) == writable
}

// search dials until a host can be chosen, and returns its index, or noHost. It leaves each result in the host's conn,
// err and role, and the caller closes the connections. No dial outlasts it.
//
// The first host gets a head start, and the others are dialled once it has given an unusable answer or that time is
// over. While patience lasts, a host that has not answered yet (silent) keeps those after it from being chosen.
func (hosts candidates) search(ctx context.Context, dial func(context.Context, address) (*pgx.Conn, error)) int {
	patience := patienceWithin(ctx)
	var dialling sync.WaitGroup
	defer dialling.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	answered := make(chan *candidate, len(hosts))
	start := func(some candidates) {
		for i := range some {
			h := &some[i]
			dialling.Go(func() {
				h.conn, h.err = dial(ctx, h.address)
				answered <- h
			})
		}
	}
	start(hosts[:1])
	startRest := sync.OnceFunc(func() { start(hosts[1:]) })
	headStartOver := time.After(min(headStart, patience))
	patienceOver := time.After(patience)
	patient := true
	for hosts.has(silent) {
		select {
		case h := <-answered:
			h.role = failed
			if h.err == nil {
				h.role = roleOf(h.conn)
			}
		case <-headStartOver:
		case <-patienceOver:
			patient = false
		}
		if i := hosts.choose(patient); i != noHost {
			return i
		}
		startRest()
	}
	return noHost
}

// patienceWithin returns how long a silent host is waited for. It leaves the caller half of its time.
func patienceWithin(ctx context.Context) time.Duration {
	patience := cmp.Or(limits.Of(ctx).Precedence, precedence)
	if deadline, ok := ctx.Deadline(); ok {
		return min(patience, time.Until(deadline)/2)
	}
	return patience
}

// first returns the index of the first host with one of the roles, or noHost.
func (hosts candidates) first(roles ...role) int {
	for i := range hosts { // no copy: a dial may be writing the other fields
		if slices.Contains(roles, hosts[i].role) {
			return i
		}
	}
	return noHost
}

// has reports whether a host has one of the roles.
func (hosts candidates) has(roles ...role) bool { return hosts.first(roles...) != noHost }

// choose returns the index of the host to use, or noHost if there is none so far. The hosts are in the order of
// preference, so the last primary, if one is known, comes first.
//
// The first writable host wins, but while patient is set, not before all earlier hosts have answered. Without a
// writable host it falls back on a read-only one, and if all are standbys, on the first.
func (hosts candidates) choose(patient bool) int {
	firstWritable := hosts.first(writable)
	awaitsAnswer := hosts.first(silent, writable) != firstWritable // a silent host comes before any writable one
	if patient && awaitsAnswer {
		return noHost
	}
	if firstWritable != noHost {
		return firstWritable
	}
	// relay's role may be read-only by default on every host, so a read-only host can be the primary. But it can also
	// be a retired one, so it is not chosen in place of a known primary that is away.
	if firstReadOnly := hosts.first(readOnly); firstReadOnly != noHost {
		if displacesPrimary := firstReadOnly != 0 && hosts[0].wasPrimary; displacesPrimary {
			return noHost
		}
		return firstReadOnly
	}
	if hosts.has(silent, failed) {
		return noHost
	}
	return 0 // all are standbys, which the caller reports as it does a single standby
}

// noPrimary returns the error of a search without a result, which names the answer of each host. It wraps one host's
// error only, since callers act on its SQLSTATE: the first, which is the last primary's if that has failed. If no last
// primary is known, an error that no retry cures takes precedence.
func (hosts candidates) noPrimary() error {
	e := &finding.Error{Code: finding.PostgresUnreachable}
	answers := make([]string, len(hosts))
	for i, h := range hosts {
		switch h.role {
		case standby:
			answers[i] = h.String() + " is a standby"
		case readOnly:
			answers[i] = h.String() + " is read-only"
		default:
			explained := slot.Explain(h.err)
			answers[i] = h.String() + ": " + explained.Error()
			takesPrecedence := !hosts[0].wasPrimary && slot.Permanent(h.err)
			if e.Err == nil || takesPrecedence {
				e.Err = h.err
				e.Fix = explained.Fix
			}
		}
	}
	e.Text = "no primary among the hosts of the database URL: " + strings.Join(answers, "; ")
	return e
}
