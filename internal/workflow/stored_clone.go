package workflow

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/evidence/healing"
	"github.com/relay/relay/internal/evidence/history"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/setup"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// leaderServerOf returns what a relay records when it leads on a server.
func (p Pipeline) leaderServerOf(catalog slot.State) history.LeaderServer {
	return history.LeaderServer{Hosts: p.Where(), Timeline: catalog.Timeline, Started: catalog.Started.UTC()}
}

// checkClone returns a refusal if the database is a copy that includes the slot, as one from a disk image does, and the
// original still delivers to the stream. last is the server on which a relay has last led. err means that NATS could
// not be asked.
//
// NATS is asked only if the slot is idle, and the server's hosts and start time both differ from last. An event that
// the slot has sent since this server's start must then be the original's.
func (p Pipeline) checkClone(ctx context.Context, last history.LeaderServer, catalog slot.State) (refusal, err error) {
	facts := reconcile.HistoryFacts(catalog, p.Slot)
	if !facts.MayBeClone(last, p.leaderServerOf(catalog)) {
		return nil, nil
	}
	delivered, err := p.lastDelivery(ctx, catalog.SystemID)
	facts.Delivered = delivered.UnixMicro()
	// The automatic repair has the rule and the words for a second primary. An empty Rule means that none applies.
	judged := healing.Judge(healing.Facts{Concurrent: history.Assess(facts).SecondPrimary})
	if err != nil || judged.Rule == "" {
		return nil, err
	}
	var l finding.List
	l.Add(finding.Fail, slot.AboutSlot, finding.RepairRefused, judged.Fix, "slot %q on %s was last read on %s, and relay does not read it here: %s",
		p.Slot.Slot, catalog.Where, last.Hosts, judged.Text)
	return l.Err(), nil
}

// lastDelivery is readLastDelivery on a new connection, with an error that is worded for checkClone.
func (p Pipeline) lastDelivery(ctx context.Context, system string) (at time.Time, err error) {
	ctx, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
	defer cancel()
	err = p.WithNATS(ctx, func(ctx context.Context, nc *nats.Conn) error {
		at, err = p.readLastDelivery(ctx, nc, system)
		return err
	})
	if err == nil || errors.Is(err, stream.ErrStreamMissing) { // the pump reports a missing stream
		return at, nil
	}
	return at, fmt.Errorf("the database has another address, and NATS must show that it is no clone: %w", err)
}

// readLastDelivery returns the commit time of the stream's newest event, if a relay of this slot's name and system
// identifier has delivered it, and else zero. In a shared stream it looks under relay's subjects. If an unshared stream
// no longer has its newest message, it returns when that message was stored.
func (p Pipeline) readLastDelivery(ctx context.Context, nc *nats.Conn, system string) (time.Time, error) {
	s, err := stream.Inspect(ctx, nc, p.NATS.JSDomain, p.Stream)
	if err != nil {
		return time.Time{}, err
	}
	reader := stream.Reader{Conn: nc, Domain: p.NATS.JSDomain, Stream: s, Subjects: ">"}
	shared := s.Shared(p.Subject.String())
	own, err := stream.Pattern(p.Subject.String())
	findable := err == nil && !s.SubjectTransform // else no filter matches relay's stored messages
	if shared && findable {
		reader.Subjects = own
	}
	m, err := reader.Last(ctx)
	if err != nil && !errors.Is(err, stream.ErrNoMessage) {
		return time.Time{}, err
	}
	if newestIsGone := !shared && m.Sequence < s.LastSeq; newestIsGone { // as in a work queue
		return s.LastTime, nil
	}
	if m.Of(p.Slot.Slot) && m.Origin.System == system && !m.Repaired {
		return m.CommittedAt, nil
	}
	return time.Time{}, nil
}

// noteTakeOver stores the server's start time after an operator has repaired the stream with --take-over, so that
// checkClone no longer takes this server for a copy. That is needed only if the server has moved: its hosts and its
// start time both differ from those of the last leader's server. The stored hosts stay, because a command may reach the
// database by another address than the relays.
func (p Pipeline) noteTakeOver(ctx context.Context) error {
	if p.Stored.LastLeaderServer.Hosts == "" { // no relay has recorded a server
		return nil
	}
	err := p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		catalog, err := slot.Inspect(ctx, conn, p.Slot)
		if err != nil || !p.Stored.LastLeaderServer.Moved(p.leaderServerOf(catalog)) {
			return err
		}
		return setup.Update(ctx, conn, p.Slot, func(s *setup.Stored) { s.LastLeaderServer.Started = catalog.Started.UTC() })
	})
	if errors.Is(err, state.ErrUnavailable) {
		return nil
	}
	return err
}
