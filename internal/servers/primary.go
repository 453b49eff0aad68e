package servers

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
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
	last bool // it was the primary at the last search
	role role
	conn *pgx.Conn
	err  error
}

// candidates are in the order of preference: the last primary, then as in the URL.
type candidates []candidate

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
	last, _ := lastPrimary.Load(where(all))
	var hosts candidates
	for _, at := range addresses(all) {
		if at == last {
			hosts = slices.Insert(hosts, 0, candidate{address: at, last: true})
		} else {
			hosts = append(hosts, candidate{address: at})
		}
	}
	chosen := hosts.search(ctx, func(ctx context.Context, at address) (*pgx.Conn, error) {
		return hostSurvey.dial(ctx, s, all, at)
	})
	// The search has passed over the preferred host. If that is still the primary and merely full, its error stands.
	full := chosen > 0 && s.onlyFull(ctx, all, hosts[0])
	if full {
		chosen = -1
	}
	for i, h := range hosts {
		if i != chosen && h.conn != nil {
			HangUp(ctx, h.conn)
		}
	}
	if full {
		return nil, hosts[0].err
	}
	if chosen < 0 {
		return nil, hosts.noPrimary()
	}
	if h := hosts[chosen]; h.role == writable && !h.last {
		lastPrimary.Store(where(all), h.address)
	}
	return hosts[chosen].conn, nil
}

// onlyFull reports whether h is the last primary, still is writable, and has failed merely for lack of a free
// connection. That is no reason to turn to another writable host. It asks over a replication connection, which has a
// limit of its own.
func (s Config) onlyFull(ctx context.Context, all *pgx.ConnConfig, h candidate) bool {
	_, superseded := s.survey(all).successor(h.address)
	fullLastPrimary := h.last && NoFreeConnection(h.err)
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

// search dials until a host can be chosen, and returns its index, or -1. It leaves each result in the host's conn, err
// and role, and the caller closes the connections. No dial outlasts it.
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
	for patient := true; hosts.first(silent) >= 0; startRest() {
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
		if i := hosts.choose(patient); i >= 0 {
			return i
		}
	}
	return -1
}

// patienceWithin returns how long a silent host is waited for. It leaves the caller half of its time.
func patienceWithin(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(precedence, time.Until(deadline)/2)
	}
	return precedence
}

// first returns the index of the first host with one of the roles, or -1.
func (hosts candidates) first(roles ...role) int {
	for i := range hosts { // no copy: a dial may be writing the other fields
		if slices.Contains(roles, hosts[i].role) {
			return i
		}
	}
	return -1
}

// choose returns the index of the host to use, or -1 if there is none so far. The hosts are in the order of preference,
// so the last primary, if one is known, comes first.
//
// The first writable host wins, but while patient is set, not before all earlier hosts have answered. Without a
// writable host it falls back on a read-only one, and if all are standbys, on the first.
func (hosts candidates) choose(patient bool) int {
	if i := hosts.first(silent, writable); patient && i >= 0 && hosts[i].role == silent {
		return -1
	}
	if i := hosts.first(writable); i >= 0 {
		return i
	}
	// relay's role may be read-only by default on every host, so a read-only host can be the primary. But it can also
	// be a retired one, so it is not chosen in place of a known primary that is away.
	i := hosts.first(readOnly)
	displacesLastPrimary := i > 0 && hosts[0].last
	if i >= 0 && !displacesLastPrimary {
		return i
	}
	onlyStandbys := hosts.first(silent, failed, readOnly) < 0
	if onlyStandbys {
		return 0 // the caller reports that as it does a single standby
	}
	return -1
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
			takesPrecedence := !hosts[0].last && slot.Permanent(h.err)
			if e.Err == nil || takesPrecedence {
				e.Err = h.err
				e.Fix = explained.Fix
			}
		}
	}
	e.Text = "no primary among the hosts of the database URL: " + strings.Join(answers, "; ")
	return e
}
