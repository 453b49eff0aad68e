package pump

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/publisher"
	"github.com/relay/relay/replication"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// Pump is one relay. Run it once.
type Pump struct {
	cfg      Config
	database func() (*pgx.ConnConfig, error)
	log      *slog.Logger

	decoder   *outbox.Decoder
	publisher *publisher.Publisher

	// Failures of PostgreSQL.
	retry       *retry
	warnAt      time.Time // when a failure is logged again
	established bool      // this process has led or stood by once: errors of PostgreSQL are no longer final
	refusedAt   time.Time // the first refused login since the last accepted one; zero: PostgreSQL accepts the login

	askTimeout  time.Duration // for a question to PostgreSQL, with its login
	inspections inspectConn   // closed whenever the relay begins or ceases to lead

	// Standing by.
	taken   *takenError // who held the slot at the last inspection; nil: nobody, or it is not known
	lookAt  time.Time   // when the next inspection is due
	said    string      // the reason for standing by that was last logged
	visitAt time.Time   // when a relay that cannot publish may hold a free slot for a moment

	// The last probe of the broker.
	brokerErr error           // why this relay could not publish; nil: it could
	newest    *stream.Message // the stream's newest message
	stream    stream.State    // zero: not known
	brokerAt  time.Time       // when the next probe is due, unless the slot becomes free earlier

	// What inspections have shown.
	catalogue slot.State      // from the last inspection
	gap       string          // why events may be in the table only, if the slot's record does not say so yet
	oldBegin  slot.JSONLSN    // the slot's begin in the record when writing the gap failed
	warned    map[string]bool // the findings that are logged already, each as its code and its fix
	unread    unread

	// What the events show of their producer.
	ids   idWatch
	order orderWatch

	// Changes of the protocol.
	fallback *fallback // nil: sessions stream, if the configuration asks for that
	toRetake *lease    // the last lease, if it ended to change the protocol, until tryOrRetake drops it

	// What other goroutines read.
	status atomic.Pointer[Status]
	held   atomic.Pointer[holder] // the session of a leader; nil without one
	passed atomic.Uint64          // the LSN that Passed returns
	turned atomic.Int64           // the time that Turned returns, in Unix nanoseconds
}

// New returns a relay. It calls database before each connection to PostgreSQL. cfg must be valid.
func New(cfg Config, database func() (*pgx.ConnConfig, error), log *slog.Logger) *Pump {
	cfg = cfg.withDefaults()
	cfg.Publisher.DeferReadBacks = true
	layout := cfg.Slot.Layout
	layout.Subject = cfg.Publisher.Template
	p := &Pump{
		cfg: cfg, database: database, log: log, warned: map[string]bool{}, retry: newRetry(cfg.Random),
		askTimeout: min(cfg.SessionTimeout, 5*time.Second),
		decoder:    outbox.NewDecoder(cfg.Slot.Tables, layout),
		publisher:  publisher.New(cfg.Publisher, log),
	}
	now := time.Now()
	p.status.Store(&Status{State: StateStandby, Since: now, Untried: true})
	p.noteAlive(now)
	return p
}

// yieldFor is the time for which a relay that could not reach a broker leaves the slot to others.
const yieldFor = 5 * time.Second

// Run relays until ctx ends; then it drains and returns nil. It stands by until it holds the slot, leads until that
// session ends, and begins again. Any error that it returns is a *FinalError.
func (p *Pump) Run(ctx context.Context) error {
	defer p.publisher.Close()
	for {
		held, err := p.standby(ctx)
		if err != nil {
			return p.stopped(ctx, err)
		}
		p.callLeading(ctx, held)
		began := time.Now()
		err = p.leadAndChooseProtocol(ctx, held)
		// These sessions end on purpose, so no backoff follows: one has held the slot only to confirm WAL without
		// events, the other changes the protocol.
		if errors.Is(err, errVisited) || errors.Is(err, errReconnect) {
			p.setState(StateStandby, p.Status().WaitingFor)
			continue
		}
		if err == nil || final(err) {
			return p.stopped(ctx, err)
		}
		if !sleep(ctx, p.backOff(held, began, err)) {
			return p.stopped(ctx, nil)
		}
	}
}

// callLeading calls Config.Leading with its time limit, unless the lease is only for a visit.
func (p *Pump) callLeading(ctx context.Context, held *lease) {
	if p.cfg.Leading == nil || held.visit {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, p.cfg.SessionTimeout/6)
	defer cancel()
	p.cfg.Leading(ctx)
}

// leadAndChooseProtocol leads for one session, and returns its error, which may switch the next session to protocol 1.
// If the protocol has changed, it keeps the lease, so that tryOrRetake can take the slot again on a server without a
// free connection.
func (p *Pump) leadAndChooseProtocol(ctx context.Context, held *lease) error {
	protocolBefore := p.protocol()
	err := p.lead(ctx, held)
	p.sessionFailed(err) // ignores nil
	if p.protocol() != protocolBefore {
		p.toRetake = held
	}
	return err
}

// backOff reports a session that has ended with an error, and returns the time to wait before the next attempt.
func (p *Pump) backOff(held *lease, began time.Time, err error) time.Duration {
	// On an idle database a healthy session has nothing to confirm, so lasting counts as progress, too.
	progressed := held.session.Confirmed() > held.confirmed || time.Since(began) > p.cfg.SessionTimeout
	if progressed {
		p.retry.reset()
	}
	wait := p.retry.next()
	if errors.Is(err, errYield) {
		wait = yieldFor
	}
	reason := strings.Join(strings.Fields(err.Error()), " ") // in one line
	p.log.Warn("session ended, a new one follows", "code", finding.SessionEnded, "reason", reason,
		"lasted", time.Since(began).Round(time.Millisecond), "backoff", wait.Round(time.Millisecond))
	p.setState(StateStandby, reason)
	return wait
}

// stopped sets StateStopped, and returns the result of Run: err, or nil if the relay was asked to stop and err is no
// *FinalError. First it makes a last attempt to record a gap that only this process knows (p.gap).
func (p *Pump) stopped(ctx context.Context, err error) error {
	if p.gap != "" {
		p.noteGap(context.WithoutCancel(ctx), p.catalogue)
	}
	if ctx.Err() != nil && !final(err) {
		err = nil
	}
	p.setState(StateStopped, "")
	return err
}

// sleep waits, and reports false if ctx has ended.
func sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		return true
	}
}

// closeSession closes a session, even if ctx has ended. It logs and returns the error of a session that does not end
// gracefully. That can be the error with which the server had ended it already, so it goes to sessionFailed, too.
func (p *Pump) closeSession(ctx context.Context, session *replication.Session) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), min(p.cfg.SessionTimeout/3, 5*time.Second))
	defer cancel()
	err := session.Close(ctx)
	if err != nil {
		p.log.Debug("the session did not end gracefully", "err", err)
		p.sessionFailed(err)
	}
	return err
}
