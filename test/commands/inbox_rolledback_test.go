package commands

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

const caution = "may have been rolled back"

// printedRedeliver returns the output of verify, and the command in it.
func (b *billing) printedRedeliver(flags string) (stdout, command string) {
	b.t.Helper()
	got := relay(b.t, b.env, "verify --effects"+flags)
	found := regexp.MustCompile(`next: relay (inbox redeliver .*)  #`).FindStringSubmatch(got.stdout)
	if found == nil {
		b.t.Fatalf("verify prints no command: %+v", got)
	}
	return got.stdout, found[1]
}

func (b *billing) prints(command string, wants ...string) {
	b.t.Helper()
	got := b.must(command)
	for _, want := range wants {
		if !strings.Contains(got.stdout, want) {
			b.t.Errorf("relay %s: want %q in\n%s", command, want, got.stdout)
		}
	}
}

func (b *billing) column(query string) []string {
	b.t.Helper()
	rows, err := b.pool.Query(b.t.Context(), query)
	b.check(err)
	values, err := pgx.CollectRows(rows, pgx.RowTo[string])
	b.check(err)
	return values
}

// cutOff stops a standby as soon as it has replayed all that the primary has written.
func (b *billing) cutOff(standby *sandbox.Postgres) {
	b.t.Helper()
	written := b.column(`SELECT pg_current_wal_lsn()::text`)[0]
	conn, err := pgx.Connect(b.t.Context(), standby.URL("postgres"))
	b.check(err)
	defer conn.Close(context.WithoutCancel(b.t.Context()))
	sandbox.WaitFor(b.t, time.Minute, "the standby catches up", func() (replayed bool, err error) {
		const query = `SELECT pg_last_wal_replay_lsn() >= $1::text::pg_lsn`
		err = conn.QueryRow(b.t.Context(), query, written).Scan(&replayed)
		return replayed, err
	})
	b.check(standby.Stop(b.t.Context(), sandbox.Fast))
}

// moveTo has the commands and the service use another server.
func (b *billing) moveTo(database string) {
	b.t.Helper()
	b.env = append(b.env, "DATABASE_URL="+database, "RELAY_INBOX_URL="+database)
	b.database = database
	b.reconnect()
	pool, err := pgxpool.New(b.t.Context(), database)
	b.check(err)
	b.t.Cleanup(pool.Close)
	b.pool = pool
}

// Outbox and inbox share a cluster. Its standby has three events with their effects and three without, and lacks six
// more. After its promotion, the printed command must give an effect to exactly the events that the outbox has.
func TestRolledBackEventsAreNotRedelivered(t *testing.T) {
	t.Parallel()
	primary, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{})
	sandbox.Require(t, err)
	t.Cleanup(func() { _ = primary.Close() })
	standby, err := primary.StartStandby(t.Context())
	sandbox.Require(t, err)
	t.Cleanup(func() { _ = standby.Close() })
	w := newWorldOn(t, primary.URL("postgres"), sandbox.JetStream(t).URL())
	b := newBilling(w, w.database, inbox.ConsumerConfig("billing"))
	leader, _ := b.startRelay()
	stop := b.serve("")
	b.exec(threeEvents)
	b.expect("", exitOK, effectCounts{"handled": 3})
	stop()
	b.exec(threeEvents)
	b.cutOff(standby)
	b.exec(threeEvents)
	b.exec(threeEvents)
	stop = b.serve("")
	b.expect("", exitOK, effectCounts{"handled": 12})
	stop()
	leader.stop()
	all := b.column(`SELECT id::text FROM outbox ORDER BY 1`)

	b.check(primary.Stop(t.Context(), sandbox.Immediate))
	b.check(standby.Start(t.Context()))
	b.check(standby.TakeOver(t.Context()))
	b.moveTo(standby.URL("postgres"))
	survivors := b.column(`SELECT id::text FROM outbox ORDER BY 1`)
	if len(survivors) != 6 {
		t.Fatalf("the promoted standby has %d events, want 6", len(survivors))
	}
	b.must("repair --yes")

	stdout, _ := b.printedRedeliver(" --since 1h")
	if !strings.Contains(stdout, "for 6 of the lost events, so they "+caution) {
		t.Errorf("with --since verify cannot tell, and must say so:\n%s", stdout)
	}
	stdout, command := b.printedRedeliver("")
	if strings.Contains(stdout, caution) {
		t.Errorf("all lost events have their rows:\n%s", stdout)
	}
	b.prints(command+" --dry-run", "would handle 3 lost events", "6 rolled-back events would be", command+"  # only if")
	b.prints(command, "retry of 3 lost events", "discarded 6 rolled-back events")
	b.prints(command, "has lost no event")
	b.serve("")
	b.expect("", exitOK, effectCounts{"handled": 6, "discarded": 6})
	if got := b.column(`SELECT event_id FROM effects ORDER BY 1`); !slices.Equal(got, survivors) {
		t.Errorf("the effects are of %q, want those of the outbox's rows, %q", got, survivors)
	}
	got := b.column(`SELECT event_id FROM inbox_discarded UNION ALL TABLE effects ORDER BY 1`)
	if !slices.Equal(got, all) {
		t.Errorf("handled and discarded are %q, want %q", got, all)
	}

	// The record outlasts the evidence.
	b.exec(`DELETE FROM outbox`)
	b.expect("", exitOK, effectCounts{"handled": 6, "discarded": 6})
	b.prints("inbox redeliver --consumer billing", "has lost no event")
}

// Without a row and without evidence of a rollback, verify warns, and the operator names the range.
func TestOperatorNamesRolledBackEvents(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	b := newBilling(w, w.database, inbox.ConsumerConfig("billing"))
	b.startRelay()
	stop := b.serve("")
	b.exec(threeEvents)
	b.expect("", exitOK, effectCounts{"handled": 3})
	subject := strings.ToLower(b.stream) + ".order"
	_, err := b.js().Publish(t.Context(), subject, []byte("{}"), jetstream.WithMsgID("7"))
	b.check(err)
	b.expect("", exitOK, effectCounts{"handled": 4})
	stop()
	b.exec(`TRUNCATE effects, processed_events; DELETE FROM outbox WHERE aggregate_id = '1'`)

	stdout, command := b.printedRedeliver("")
	cautions := strings.Contains(stdout, "for 2 of the lost events, so they "+caution)
	if !cautions || strings.Contains(command, "--rolled-back") {
		t.Errorf("want a caution for the deleted row and for the other publisher's message:\n%s", stdout)
	}
	got := relay(t, b.env, command+" --rolled-back 4-1")
	if got.code != exitUsage || !strings.Contains(got.stderr, "for example 9-14") {
		t.Errorf("a range that runs backwards: %+v", got)
	}
	b.prints(command+" --dry-run --rolled-back another_slot@1:1-4", "would handle 4 lost events")

	b.exec(`ALTER TABLE inbox_horizons RENAME TO aside`) // by which relay knows the tables of the first versions
	b.prints(command+" --pruned-before never --rolled-back 1-4", "left out 4 rolled-back events", "has lost no event")
	b.exec(`ALTER TABLE aside RENAME TO inbox_horizons`)

	b.prints(command+" --rolled-back 1-1 --rolled-back 4-4", "retry of 2 lost events", "discarded 2 rolled-back events")
	b.serve("")
	b.expect("", exitOK, effectCounts{"handled": 2, "discarded": 2})

	// A new event with the numeric id of a rolled-back one takes effect, and is not taken for discarded.
	s, err := b.js().Stream(t.Context(), b.stream)
	b.check(err)
	cfg := s.CachedInfo().Config
	cfg.Duplicates = 100 * time.Millisecond
	_, err = b.js().UpdateStream(t.Context(), cfg)
	b.check(err)
	sandbox.WaitFor(t, time.Minute, "the stream forgets the id", func() (bool, error) {
		ack, err := b.js().Publish(t.Context(), subject, []byte("{}"), jetstream.WithMsgID("7"))
		return err == nil && !ack.Duplicate, err
	})
	b.expect("", exitOK, effectCounts{"handled": 4, "discarded": 1}) // both messages with the id find its record
	b.expectOnce(3)
}

// Another cluster can have a slot of the same name. Under a prefix of its own, its events were never this database's,
// and a discard would lose their effects. Under relay's prefix it is the original of a restored dump.
func TestEventsOfAnUnrelatedClusterAreNotRolledBack(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	b := newBilling(w, w.database, inbox.ConsumerConfig("billing"))
	leader, _ := b.startRelay()
	stop := b.serve("")
	b.exec(threeEvents)
	b.expect("", exitOK, effectCounts{"handled": 3})
	leader.stop()
	b.must("repair --yes") // completes the ledger, so that a later message without a receipt stands out

	prefix := strings.ToLower(b.stream)
	s, err := b.js().Stream(t.Context(), b.stream)
	b.check(err)
	cfg := s.CachedInfo().Config
	cfg.Subjects = append(cfg.Subjects, "unrelated_"+prefix+".>")
	_, err = b.js().UpdateStream(t.Context(), cfg)
	b.check(err)
	publish := func(subject, system string) (id string) {
		id = b.column(`SELECT gen_random_uuid()::text`)[0]
		m := nats.NewMsg(subject)
		m.Header.Set(outbox.HeaderMsgID, id)
		m.Header.Set(outbox.HeaderPosition, b.slot+"@"+system+" 0/1000 0")
		m.Header.Set(outbox.HeaderCommittedAt, "2020-01-01T00:00:00Z") // before this server's start
		_, err := b.js().PublishMsg(t.Context(), m)
		b.check(err)
		return id
	}
	unrelated := publish("unrelated_"+prefix+".order", "1")
	rolledBack := publish(prefix+".order", "2")
	b.expect("", exitOK, effectCounts{"handled": 5})
	stop()
	b.exec(`DELETE FROM effects WHERE event_id IN ($1, $2)`, unrelated, rolledBack)
	b.exec(`DELETE FROM processed_events WHERE event_id IN ($1, $2)`, unrelated, rolledBack)

	_, command := b.printedRedeliver("")
	b.must(command)
	if got := b.column(`SELECT event_id FROM inbox_discarded`); !slices.Equal(got, []string{rolledBack}) {
		t.Fatalf("%s has discarded %q, want only %s", command, got, rolledBack)
	}
	b.serve("")
	b.expect("", exitOK, effectCounts{"handled": 4, "discarded": 1})
	b.expectOnce(4)
}
