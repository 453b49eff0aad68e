package inbox

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/outbox"
)

// youngClaims selects the claims that oldClaims has not made, or that were renewed since.
const youngClaims = Table + ` WHERE processed_at > now() - interval '1 hour'`

// oldClaims records events as processed a day ago.
func (m *consumerWorld) oldClaims(ids ...string) {
	m.t.Helper()
	m.exec(`INSERT INTO processed_events (consumer, event_id, processed_at)
		SELECT $1, unnest($2::text[]), now() - interval '1 day'`, m.name, ids)
}

// publishRepaired stores a message as a repair would.
func (m *consumerWorld) publishRepaired(msg *nats.Msg) {
	m.t.Helper()
	msg.Header.Set(outbox.HeaderRepaired, "true")
	_, err := m.js.PublishMsg(m.t.Context(), msg)
	m.must(err)
}

// copyOf returns the delivery of an event that a repair has just stored.
func (m *consumerWorld) copyOf(i int) *delivery {
	d := m.event(i, 4)
	d.Header.Set(outbox.HeaderRepaired, "true")
	d.stored = time.Now()
	return d
}

func (m *consumerWorld) expectYoung(want string) {
	m.t.Helper()
	if got := m.idsIn(youngClaims); got != want {
		m.t.Errorf("the young ids are %q, want %q", got, want)
	}
}

// A copy renews its id on each path on which a duplicate is finished. An ordinary duplicate, here e1, does not.
func TestCopyRenewsItsID(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	s := m.session(Config{})
	for name, finish := range map[string]func(events []*delivery) error{
		"a batch": func(events []*delivery) error { return s.process(t.Context(), events) },
		"single events": func(events []*delivery) error {
			return errors.Join(s.process(t.Context(), events[:1]), s.process(t.Context(), events[1:]))
		},
		"a takeover": func(events []*delivery) error {
			_, err := s.recorded(t.Context(), events)
			return err
		},
		"inbox_held": func(events []*delivery) error {
			m.insertHeld(events...)
			server := m.heldServer(Config{})
			return server.process(t.Context(), m.loadHeld(server))
		},
		"the last attempt": func(events []*delivery) error {
			_, first := s.bury(t.Context(), events[0], ErrPermanent)
			_, second := s.bury(t.Context(), events[1], ErrPermanent)
			return errors.Join(first, second)
		},
	} {
		m.startOver()
		m.oldClaims("e0", "e1", "e2")
		m.must(finish([]*delivery{m.copyOf(0), m.event(1, 4)}))
		if got := m.idsIn(youngClaims); got != "e0" {
			t.Errorf("%s: the renewed ids are %q, want e0", name, got)
		}
		m.expectRows("effects", 0)
		m.expectRows(DeadTable, 0)
	}
}

// An event whose id another source has used first is a duplicate only as long as both claims exist.
func TestCopyOfACollidingEventRenewsBothIDs(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	s := m.session(Config{})
	from := func(slot string) *delivery {
		d := m.copyOf(0)
		d.Position = outbox.FormatPosition(outbox.Origin{Slot: slot, System: "7"}, outbox.Position{CommitLSN: 1})
		d.Data = []byte(slot)
		return d
	}
	m.must(s.process(t.Context(), []*delivery{from("first")}))
	for _, want := range []Outcome{DeadLettered, Duplicate} {
		m.age(24 * time.Hour)
		outcome, err := s.bury(t.Context(), from("second"), ErrPermanent)
		if outcome != want || err != nil {
			t.Fatalf("the outcome is %s, want %s: %v", outcome, want, err)
		}
	}
	m.expectYoung("e0 " + from("second").qualifiedID())
}

func TestOrdinaryEventGetsNoRenewal(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.exec(`CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'an update'; END $$;
		CREATE TRIGGER refuse BEFORE UPDATE ON processed_events FOR EACH STATEMENT EXECUTE FUNCTION refuse()`)
	s := m.session(Config{})
	m.oldClaims("e0")
	m.must(s.process(t.Context(), m.events(2, 4)))
	if err := s.process(t.Context(), []*delivery{m.copyOf(0)}); err == nil {
		t.Error("a copy succeeds without its renewal")
	}
}

// A frozen replica has renewed an id, and is then evicted. Its successor must not have acked the copy on that renewal.
func TestRenewalOutlastsThatOfAnEvictedReplica(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.oldClaims("e0")
	frozen := m.openTransaction(claimRenew, m.name, "e0")
	s := m.session(Config{})
	result := m.beginBlocked(func() error {
		_, err := s.recorded(t.Context(), []*delivery{m.copyOf(0)})
		return err
	})
	m.must(frozen.Rollback(t.Context()))
	m.must(result())
	m.expectYoung("e0")
}

// A handler commits and then fails, and in between another replica finishes a copy of the event. The attempt must still
// recognise its claim, or the event would get no dead letter. The copy of another event in that batch is newer.
func TestCopyLeavesAYoungerClaimToItsAttempt(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	other := m.session(Config{})
	waitingCopy := m.copyOf(0)
	m.oldClaims("e1")
	s := m.session(Config{Handle: func(ctx context.Context, tx pgx.Tx, _ Message) error {
		m.must(tx.Commit(ctx))
		m.must(other.process(ctx, []*delivery{waitingCopy, m.copyOf(1)}))
		return errors.New("out of stock")
	}})
	if err := s.process(t.Context(), m.events(1, 4)); !errors.As(err, new(*committedError)) {
		t.Errorf("the attempt returns %v", err)
	}
	m.expectRows(DeadTable, 1)
}

func TestRenewalNeedsThePrivilege(t *testing.T) {
	t.Parallel()
	for columns, want := range map[string]string{"fingerprint": "new", "processed_at": "copy new"} {
		t.Run(columns, func(t *testing.T) {
			t.Parallel()
			m := openConsumerWorld(t)
			url := m.asRole(`SELECT, INSERT, DELETE ON ALL TABLES IN SCHEMA public`)
			config, err := pgx.ParseConfig(url)
			m.must(err)
			m.exec(fmt.Sprintf(`GRANT UPDATE ON inbox_sequences, inbox_dead TO %[1]s;
				GRANT UPDATE (%[2]s) ON processed_events TO %[1]s`, config.User, columns))
			m.oldClaims("copy")
			m.publishRepaired(m.message("copy", "", 0))
			m.publishRepaired(m.message("new", "", 0))
			m.serve(Service{DatabaseURL: url})
			m.settled()
			m.expectOnce("new")
			m.expectYoung(want)
			m.expectRows(DeadTable, 0)
		})
	}
}

// Such a table works as long as nothing is pruned, so the events of a repair must not fail there.
func TestTableThatRefusesUpdates(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.exec(`ALTER TABLE processed_events REPLICA IDENTITY NOTHING; CREATE PUBLICATION warehouse FOR TABLE processed_events`)
	m.oldClaims("copy")
	m.publishRepaired(m.message("copy", "", 0))
	m.publishRepaired(m.message("new", "", 0))
	log := m.serve(Service{}).log
	m.settled()
	m.expectOnce("new")
	m.expectRows(DeadTable, 0)
	if log.count("processed_events refuses updates") != 1 {
		t.Errorf("want one warning:\n%s", log)
	}
}
