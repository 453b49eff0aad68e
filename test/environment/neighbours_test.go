package environment

import (
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// A stranger who may create functions in public must not have them called with the rights of whoever runs a command. PostgreSQL
// prefers a function whose types fit better to its own, wherever the search path leads; these three fit better than its own.
func TestNoCommandCallsAStrangersFunction(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{NoSlot: true, Stream: harness.Window100ms})
	w.Exec(`CREATE SEQUENCE public.called`)
	for _, signature := range []string{
		"format(text, name, name) RETURNS text",
		"to_jsonb(pg_catalog.pg_replication_slots) RETURNS jsonb",
		"format(text, bigint) RETURNS text",
	} {
		w.Exec(`CREATE FUNCTION public.` + signature + ` LANGUAGE plpgsql AS $$ BEGIN
			PERFORM nextval('public.called'); RAISE EXCEPTION 'a function of a stranger was called'; END $$`)
	}
	w.MustDo("outbox", "create")
	w.MustDo("slot", "create")
	fixture.InsertOld(w, 1, 3, 48)
	relay := w.Start("--retention=24h")
	relay.WaitLog(`msg="old events are deleted" rows=3`)
	w.MustDo("status", "--relay=", "--max-lag-seconds=120")
	w.MustDo("doctor")
	w.MustDo("slot", "list")
	w.MustDo("outbox", "prune", "--older-than=24h")
	harness.Stopped(t, relay)
	w.MustDo("slot", "drop")
	w.Table = "by_day"
	w.MustDo("outbox", "create", "--partition-by=day")

	var called bool
	if err := w.Conn.QueryRow(t.Context(), `SELECT is_called FROM public.called`).Scan(&called); err != nil || called {
		t.Errorf("called = %v, %v", called, err)
	}
	if log := relay.Log(); strings.Contains(log, "was called") {
		t.Error(log)
	}
}
