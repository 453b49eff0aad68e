package servers

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/replication"
	"github.com/relay/relay/slot"
)

const (
	// surveyEvery is the time between two logins to a host that is not in use.
	surveyEvery = time.Minute
	// redialAfter applies instead to a host that is unreachable, full or starting, and so has had no login.
	redialAfter = 2 * time.Second
)

// surveys has a *survey for each list of hosts and slot. It belongs to the process, for the same reason as lastPrimary.
var surveys sync.Map

// survey remembers what the hosts of a database URL have answered. It is safe for concurrent use.
type survey struct {
	asking chan struct{} // a lock for which a context can stop waiting: full while the hosts are asked

	mu      sync.Mutex
	hosts   []*surveyed // as in the URL
	contact time.Time   // when any host last responded
}

// surveyed is one host of a survey.
type surveyed struct {
	address
	seen   hostFacts // zero unless it was a primary at its last answer
	failed bool      // the last question has failed; seen is from before that
	due    time.Time // when it may be asked again
}

func (h *surveyed) writable() bool { return !h.failed && h.seen.ofPrimary() && !h.seen.readOnly }

// survey returns the process's survey of these hosts and this slot, which it creates at the first call. It returns nil
// if there is nothing to compare: only one host, or no slot, as in a consumer's database.
func (s Config) survey(all *pgx.ConnConfig) *survey {
	list := addresses(all)
	if len(list) == 1 || s.Slot.Validate() != nil {
		return nil
	}
	fresh := &survey{asking: make(chan struct{}, 1)}
	for _, at := range list {
		fresh.hosts = append(fresh.hosts, &surveyed{address: at})
	}
	v, _ := surveys.LoadOrStore([...]string{where(all), s.Slot.Slot, s.Slot.Publication}, fresh)
	return v.(*survey)
}

// Survey asks the hosts that are due, so that later connections avoid a former primary. A silent host delays it by 2 s.
func Survey(ctx context.Context, s Config) {
	if s.survey(s.Database) == nil {
		return
	}
	if all, err := s.reparse(ctx); err == nil { // the next connection reports the error
		s.survey(all).ask(ctx, s, all)
	}
}

// Inspected adds an inspection that the caller has made anyway, which saves that host the login of a [Survey].
func Inspected(s Config, conn *pgx.Conn, state slot.State) {
	if v := s.survey(s.Database); v != nil {
		v.note(addresses(conn.Config())[0], Host{Writable: roleOf(conn) == writable, State: state}, s.Slot, time.Now())
	}
}

// JudgeHosts warns of hosts that were found writable at the same time. It asks no server.
func JudgeHosts(s Config) finding.List {
	if s.Database == nil { // a Go program has set only the URL
		return nil
	}
	v := s.survey(s.Database)
	if v == nil {
		return nil
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	return judgeWritableHosts(v.hosts)
}

// Unanswered returns the hosts that have failed the last [Survey].
func Unanswered(s Config) (hosts []string) {
	v := s.survey(s.Database)
	if v == nil {
		return nil
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, h := range v.hosts {
		if h.failed {
			hosts = append(hosts, h.String())
		}
	}
	return hosts
}

// ask inspects the hosts that are due, all at once, and records their answers. If the process knows no last primary
// yet, it takes one from them. One call runs at a time, and a nil survey does nothing.
func (v *survey) ask(ctx context.Context, s Config, all *pgx.ConnConfig) {
	if v == nil {
		return
	}
	select {
	case v.asking <- struct{}{}:
		defer func() { <-v.asking }()
	case <-ctx.Done():
		return
	}
	began := time.Now()
	loginLimit := patienceWithin(ctx)
	inspectionLimit := loginLimit + loginLimit/2 // a host that has let us in is worth a little more
	ctx, cancel := context.WithTimeout(ctx, inspectionLimit)
	defer cancel()
	login, cancelLogin := context.WithTimeout(ctx, loginLimit)
	defer cancelLogin()

	asked := v.dueAt(began)
	anyResponded := false
	for i, answer := range s.inspectHosts(ctx, login, all, asked) {
		v.note(asked[i], answer, s.Slot, began)
		anyResponded = anyResponded || !answer.unreached
	}
	if at, found := v.preferred(); found { // so connectPrimary does not wait for a silent host again
		lastPrimary.LoadOrStore(where(all), at)
	}
	// This comes last: until the contact is noted, other connections call ask, too, and so wait for all answers.
	if anyResponded {
		v.noteContact()
	}
}

// dueAt returns the hosts whose time to be asked again has come.
func (v *survey) dueAt(now time.Time) (due []address) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, h := range v.hosts {
		if !now.Before(h.due) {
			due = append(due, h.address)
		}
	}
	return due
}

// note records a host's answer, and when to ask that host again. began is when the question began. A primary's facts
// are kept in h.seen, a standby's answer clears them, and a failure leaves them as they were.
func (v *survey) note(at address, answer Host, cfg slot.Config, began time.Time) {
	v.mu.Lock()
	defer v.mu.Unlock()
	h := v.host(at)
	now := time.Now()
	h.failed = answer.Err != nil
	h.due = now.Add(pauseAfter(answer))
	if h.failed {
		return
	}
	if answer.State.InRecovery {
		h.seen = hostFacts{}
		return
	}
	h.seenAsPrimary(factsOf(answer, cfg, began, now))
}

// pauseAfter returns how long a host is left alone after an answer.
func pauseAfter(answer Host) time.Duration {
	if answer.unreached || NoFreeConnection(answer.Err) || replication.ServerStopping(answer.Err) {
		return redialAfter
	}
	return surveyEvery
}

// seenAsPrimary replaces the host's facts. If they show the same primary as before, the time through which it was seen
// still begins at the earlier answer.
func (h *surveyed) seenAsPrimary(facts hostFacts) {
	if facts.sameServer(h.seen) && facts.readOnly == h.seen.readOnly {
		facts.from = h.seen.from
	}
	h.seen = facts
}

// host returns the entry of an address, or a throwaway one if BeforeConnect has changed the address. The caller holds
// mu.
func (v *survey) host(at address) *surveyed {
	if i := slices.IndexFunc(v.hosts, func(h *surveyed) bool { return h.address == at }); i >= 0 {
		return v.hosts[i]
	}
	return &surveyed{}
}

// preferred returns the host that a new process takes for the primary: a writable one on which a relay holds the slot,
// or else the first writable one. If the process led on a standby that was promoted by mistake, all relays would follow
// it.
func (v *survey) preferred() (at address, found bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, h := range v.hosts {
		if h.writable() && h.seen.active {
			return h.address, true
		}
	}
	for _, h := range v.hosts {
		if h.writable() {
			return h.address, true
		}
	}
	return address{}, false
}

// noteContact notes that a server has responded, if only to say that it is full or starting.
func (v *survey) noteContact() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.contact = time.Now()
}

// outOfTouch reports whether the process is new, or may have missed a whole failover. A standby relay is neither, so
// its takeover waits for no other host.
func (v *survey) outOfTouch() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return time.Since(v.contact) >= surveyEvery
}

// successor returns a host that supersedes the given one: a relay has led there on a later timeline. If the given host
// was no primary at its last answer, nothing is known to compare, and any other primary is returned as a possible
// successor. A successor still counts while it is silent, because it may be restarting, or be cut off from relay alone.
func (v *survey) successor(of address) (at address, found bool) {
	if v == nil {
		return at, false
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	own := v.host(of).seen
	nothingToCompare := !own.ofPrimary()
	for _, h := range v.hosts {
		otherPrimary := h.address != of && h.seen.ofPrimary()
		if otherPrimary && (nothingToCompare || h.seen.supersedes(own)) {
			return h.address, true
		}
	}
	return at, false
}

// dial connects to one host, and notes in the survey what it learns. It refuses a former primary, which another host
// has superseded. A nil survey refuses no host.
func (v *survey) dial(ctx context.Context, s Config, all *pgx.ConnConfig, at address) (*pgx.Conn, error) {
	conn, err := s.dial(ctx, narrow(all, at))
	if v == nil || unreached(err) {
		return conn, err
	}
	v.noteContact()
	if err != nil {
		return nil, err
	}
	if roleOf(conn) == standby {
		v.note(at, Host{State: slot.State{InRecovery: true}}, s.Slot, time.Now())
		return conn, nil
	}
	if err := v.checkSuperseded(ctx, conn, s.Slot, at); err != nil {
		HangUp(ctx, conn)
		return nil, err
	}
	return conn, nil
}

// checkSuperseded returns an error if the host of conn is a former primary. If the survey suggests that, it inspects
// the host again first, because the host may have been rewound and promoted since its last answer.
func (v *survey) checkSuperseded(ctx context.Context, conn *pgx.Conn, cfg slot.Config, at address) error {
	if _, suspect := v.successor(at); !suspect {
		return nil
	}
	state, err := slot.Inspect(ctx, conn, cfg)
	if err != nil {
		return err
	}
	v.note(at, Host{Writable: roleOf(conn) == writable, State: state}, cfg, time.Now())
	if successor, found := v.successor(at); found {
		return formerPrimary(successor)
	}
	return nil
}
