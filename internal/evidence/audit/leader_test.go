package audit

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/publisher"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/slot"
)

// newLeaderScene returns a scene with a slot, on which a pump leads. Its stream is full, so each event stays pending.
func newLeaderScene(t *testing.T) *ledgerScene {
	t.Helper()
	s := newLedgerScene(t)
	s.exec(`DROP PUBLICATION ` + s.Slot.Publication)
	s.reset()
	_, err := s.js.UpdateStream(s.ctx, jetstream.StreamConfig{
		Name: s.Stream, Subjects: []string{s.Stream + ".>"}, Retention: jetstream.WorkQueuePolicy,
		Storage: jetstream.MemoryStorage, MaxMsgs: 1, Discard: jetstream.DiscardNew,
	})
	s.must(err)
	_, err = s.js.Publish(s.ctx, s.Stream+".foreign", nil)
	s.must(err)
	s.Subject, err = outbox.ParseTemplate(s.Stream + ".{topic}")
	s.must(err)
	s.Slot.Layout.Subject = s.Subject
	s.NATS.URL = s.nc.ConnectedUrl()
	_, err = slot.Create(s.ctx, s.Database, s.Slot, slot.CreateOptions{})
	s.must(err)

	s.SweepRate = DefaultSweepRate
	s.Recorder = &ledger.Recorder{}
	leader := s.newPump()
	s.Relay = leader
	ctx, stop := context.WithCancel(s.ctx)
	var running sync.WaitGroup
	running.Go(func() {
		if err := leader.Run(ctx); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(running.Wait)
	t.Cleanup(stop)
	sandbox.WaitFor(t, sandbox.Patience, "the pump leads", func() (bool, error) {
		_, err := s.inspectHeld(s.ctx, s.conn)
		return err == nil, err
	})
	return s
}

func (s *ledgerScene) newPump() *pump.Pump {
	cfg := pump.Config{
		Slot: s.Slot, Publisher: publisher.Config{Conn: s.NATS, Stream: s.Stream, Template: s.Subject},
		DrainTimeout:   time.Millisecond, // the pending events can never be stored
		SessionTimeout: sandbox.Patience,
	}
	cfg.Publisher.AckTimeout = sandbox.Patience
	return pump.New(cfg, func() (*pgx.ConnConfig, error) { return s.Database.Copy(), nil }, s.Log)
}

// beginTurn takes the steps of a turn that precede its comparisons.
func (s *ledgerScene) beginTurn() *turn {
	s.t.Helper()
	now, err := s.check(s.ctx, s.conn, s.nc)
	s.must(err)
	s.must(s.follow(s.ctx, s.conn, s.nc, &now))
	return &turn{Auditor: s.Auditor, conn: s.conn, nc: s.nc, now: &now, alive: func() {}}
}

// After a rollback at night, nothing changes between two passes.
func TestOrphansGetASecondPassWithoutAChange(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newLeaderScene(t)
	stream, err := s.js.Stream(s.ctx, s.Stream)
	s.must(err)
	s.must(stream.Purge(s.ctx))
	header := nats.Header{outbox.HeaderMsgID: {rowID(1)}, outbox.HeaderPosition: {s.ownPosition()}}
	_, err = s.js.PublishMsg(s.ctx, &nats.Msg{Subject: s.Stream + ".a", Header: header})
	s.must(err)
	pass := s.beginTurn()
	s.position.Sequence = 0
	for _, confirmed := range []bool{false, true} {
		s.must(pass.recent(s.ctx))
		if settled := s.settledFingerprint == pass.now.fingerprint(); settled != confirmed || s.snapshotDue != confirmed {
			t.Errorf("no further pass is needed: %t; a snapshot is due: %t; want both %t", settled, s.snapshotDue, confirmed)
		}
	}
}

// A row that looks pending may turn out to be missing, so the audit must come back to it.
func TestAuditDoesNotPassAPendingRow(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, compare := range map[string]func(*ledgerScene, *turn){
		"a pass over the new rows": func(s *ledgerScene, pass *turn) {
			s.position.Sequence = 0
			before := slices.Clone(s.position.Moments)
			s.must(pass.recent(s.ctx))
			if p := s.position; !slices.Equal(p.Moments, before) || p.Sequence != 0 || s.settledFingerprint != "" {
				s.t.Errorf("the position has moved to %+v", p)
			}
		},
		"a slice of a sweep": func(s *ledgerScene, pass *turn) {
			s.position.beginSlices(pass.now)
			before := *s.position.Sweep
			s.must(pass.sweepSlices(s.ctx, s.ctx))
			defer s.stopSweep()
			if p := s.position.Sweep; p.Walk != before.Walk || s.sweep != nil {
				s.t.Errorf("the sweep has moved to %+v", p)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newLeaderScene(t)
			s.beginTurn()
			s.exec(`INSERT INTO last VALUES ($1, 'a', '1', now())`, rowID(1))
			compare(s, s.beginTurn())
		})
	}
}

// A repair may have replaced the slot since the check, and left rows to a duty that the pass does not know (I13).
func TestPassCountsOnlyOnTheSlotOfItsCheck(t *testing.T) {
	t.Parallel()
	s := newLeaderScene(t)
	leader := s.Relay
	for story, c := range map[string]struct {
		change func(*facts)
		want   error
	}{
		"nothing has happened":   {change: func(*facts) {}},
		"the slot is a new one":  {func(f *facts) { f.slotHistory = "another" }, errNotHeld},
		"another relay holds it": {func(*facts) { s.Relay = s.newPump() }, errNotHeld},
	} {
		s.Relay = leader
		began := s.beginTurn().now
		c.change(began)
		learned := false
		p := pass{began: began, selected: reconcile.Slice(rowset.AllRows(), nil)}
		p.learn = func(context.Context, *reconcile.Comparison) (reconcile.Tally, error) {
			learned = true
			return reconcile.Tally{}, nil
		}
		if _, err := s.run(s.ctx, s.conn, s.nc, p); !errors.Is(err, c.want) || learned != (c.want == nil) {
			t.Errorf("%s: the pass has recorded its result: %t: %v", story, learned, err)
		}
	}
}
