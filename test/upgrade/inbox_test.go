package upgrade

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/harness"
)

// holdAndBack follows the steps of docs/reference/inbox.md from a replica of release 0.3.0 to Config.Hold, and back.
// The first letter of an event's id is its aggregate.
func holdAndBack(t *testing.T, old programs) {
	w := harness.New(t, harness.Config{ProductionTimeouts: true, DDL: []string{}, NoSlot: true})
	publish := func(topic string, ids ...string) {
		for _, id := range ids {
			header := nats.Header{outbox.HeaderMsgID: {id}, outbox.HeaderAggregateID: {id[:1]}}
			if _, err := w.JS.PublishMsg(t.Context(), &nats.Msg{Subject: w.Subject(topic), Header: header}); err != nil {
				t.Fatal(err)
			}
		}
	}
	expect := func(table, ids string) {
		t.Helper()
		sandbox.WaitFor(t, harness.Limit, table+" has "+ids, func() (bool, error) {
			var got []string
			err := w.Conn.QueryRow(t.Context(), `SELECT ARRAY(SELECT event_id FROM `+table+` ORDER BY 1)`).Scan(&got)
			return slices.Equal(got, strings.Fields(ids)), err
		})
	}
	old.do(t, w, "tables")
	w.Exec(`ALTER TABLE effects ADD n bigserial`)
	stopOld := old.serve(t, w, "refused")
	publish("order", "a1")
	expect("effects", "a1")
	w.Exec(inbox.DDL())
	publish("order", "a2")
	expect("effects", "a1 a2")

	stop := replica(t, w, false)
	publish("order", "a3")
	stopOld()
	expect("effects", "a1 a2 a3")
	stop()

	stop = replica(t, w, true)
	publish("refused", "a4")
	publish("order", "a5", "b1")
	expect("effects", "a1 a2 a3 b1")
	expect("inbox_held", "a5")
	stop()

	stop = replica(t, w, false)
	publish("order", "a6")
	expect("inbox_held", "a5 a6")
	w.Exec(`UPDATE inbox_dead SET subject = 'corrected'`)
	if err := inbox.AskRetry(t.Context(), w.Conn, "service", "a4"); err != nil {
		t.Fatal(err)
	}
	expect("inbox_held", "")
	defer old.serve(t, w, "refused")()
	stop()
	publish("order", "a7")
	expect("effects", "a1 a2 a3 a4 a5 a6 a7 b1")
	var order string
	err := w.Conn.QueryRow(t.Context(), `SELECT string_agg(event_id, ' ' ORDER BY n) FROM effects WHERE event_id LIKE 'a%'`).Scan(&order)
	if err != nil || order != "a1 a2 a3 a4 a5 a6 a7" {
		t.Errorf("effects of %s, %v", order, err)
	}
}

// serve runs the service as a consumer that refuses a topic.
func (p programs) serve(t *testing.T, w *harness.World, refused string) (stop func()) {
	t.Helper()
	return startService(t, p.service, serviceArgs(w, "consume", refused)...)
}

// replica runs the service with the settings that no release has had.
func replica(t *testing.T, w *harness.World, hold bool) (stop func()) {
	t.Helper()
	pool, err := pgxpool.New(t.Context(), w.Database)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	cfg := inbox.Config{Stream: w.Stream(), DB: pool, Name: "service", Hold: hold, Concurrency: 2, Log: sandbox.Logger(t)}
	if cfg.Consumer, err = cfg.Stream.Consumer(t.Context(), "service"); err != nil {
		t.Fatal(err)
	}
	cfg.Handle = func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		if strings.HasSuffix(m.Subject, ".refused") {
			return inbox.ErrPermanent
		}
		_, err := tx.Exec(ctx, `INSERT INTO effects VALUES ($1)`, m.ID)
		return err
	}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		if err := inbox.Run(ctx, cfg); err != nil {
			t.Error(err)
		}
	})
	return func() { cancel(); running.Wait() }
}
