package test

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// The blue/green recipe of docs/high-availability.md, with and without relay's own tables in the subscription.
func TestBlueGreen(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{
		Major: sandbox.PG(t).Major(), Fresh: true,
		Settings: map[string]string{"track_commit_timestamp": "on", "wal_retrieve_retry_interval": "100ms"},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = pg.Close() })
	for _, tables := range []string{"TABLE outbox", "ALL TABLES"} {
		t.Run(tables, func(t *testing.T) { cutOverToGreen(t, pg, tables) })
	}
}

func cutOverToGreen(t *testing.T, pg *sandbox.Postgres, tables string) {
	w := harness.New(t, harness.Config{Stream: func(c *jetstream.StreamConfig) { c.Duplicates = 100 * time.Millisecond }})
	var want []string
	write := func() {
		for range 5 {
			want = append(want, uuid.NewString())
			w.Exec(`INSERT INTO outbox (id, topic, payload) VALUES ($1, 't', '{}')`, want[len(want)-1])
		}
	}
	relay := w.Start()
	write()
	w.WaitConfirmed()

	greenURL := sandbox.DatabaseOn(t, pg)
	green := connectTo(t, greenURL)
	exec := func(sql string) {
		t.Helper()
		if _, err := green.Exec(t.Context(), sql); err != nil {
			t.Fatal(sql, err)
		}
	}
	w.MustDo("outbox", "create", "--database-url", greenURL)
	if tables == "ALL TABLES" { // what pg_dump --schema-only copies
		w.MustDo("slot", "create", "--database-url", greenURL)
		exec("SELECT pg_drop_replication_slot('" + w.Slot + "')")
		exec(generatedSQL(t, green, `SELECT 'TRUNCATE ' || string_agg('relay_state.' || tablename, ',') FROM pg_tables WHERE schemaname = 'relay_state'`))
		exec(generatedSQL(t, w.Conn, `SELECT format('COMMENT ON PUBLICATION %I IS %L', pubname, obj_description(oid, 'pg_publication')) FROM pg_publication`))
	}
	subscription := sandbox.Name(t)
	w.Exec("CREATE PUBLICATION green FOR " + tables)
	exec(fmt.Sprintf("CREATE SUBSCRIPTION %s CONNECTION '%s' PUBLICATION green", subscription, w.Database))
	caughtUp := func() {
		sandbox.WaitFor(t, harness.Limit, "green has caught up", func() (yes bool, err error) {
			err = green.QueryRow(t.Context(), `SELECT bool_and(srsubstate IN ('s', 'r')) AND (SELECT count(*) FROM outbox) = $1
				FROM pg_subscription_rel`, len(want)).Scan(&yes)
			return yes, err
		})
	}
	caughtUp()
	write()
	w.WaitConfirmed()
	if code := relay.Stop(); code != 0 {
		t.Fatalf("exit code %d\n%s", code, relay.Log())
	}
	write() // left undelivered on blue
	caughtUp()
	exec("DROP SUBSCRIPTION " + subscription)

	w.Conn = green
	write()
	repair := []string{"repair", "--yes", "--database-url", greenURL}
	if tables != "ALL TABLES" { // without the ledger the undelivered events are unknown
		repair = append(repair, "--where", "created_at > now() - interval '1 hour'")
	}
	w.MustDo(repair...)
	w.Start("--database-url", greenURL)
	write()
	w.WaitConfirmed()
	w.ExpectIDs(want)
	w.MustDo("verify", "--database-url", greenURL)
}

func generatedSQL(t *testing.T, conn *pgx.Conn, query string) (sql string) {
	t.Helper()
	if err := conn.QueryRow(t.Context(), query).Scan(&sql); err != nil {
		t.Fatal(err)
	}
	return sql
}
