package workflow_test

import (
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/workflow"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
	"github.com/relay/relay/test/harness"
)

// A trigger holds a deletion up until the warning has appeared.
func TestRetentionWarnsThatItFallsBehind(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w, log := harness.New(t, harness.Config{}), &command{t: t}
	pass := workflow.RetentionPasses(workflow.Pipeline{Log: slog.New(slog.NewTextHandler(log, nil)), Config: servers.Config{
		DatabaseURL: w.Database, Database: w.Conn.Config(), NATS: stream.ConnConfig{URL: w.NC.ConnectedUrl()}, Stream: w.StreamName,
		Slot: slot.Config{Slot: w.Slot, Publication: w.Publication, Tables: []outbox.Table{{Schema: "public", Name: "outbox"}}},
	}}, time.Hour)
	w.Exec(`CREATE TABLE released ();
		CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS
			$$ BEGIN WHILE NOT EXISTS (SELECT FROM public.released) LOOP PERFORM pg_sleep(0.02); END LOOP; RETURN NULL; END $$;
		CREATE TRIGGER hold BEFORE DELETE ON outbox EXECUTE FUNCTION hold()`)
	w.Start()
	pass(t.Context(), time.Hour)
	lacks(t, log.String(), "WARN")

	w.Exec(`INSERT INTO outbox (id, topic, payload, created_at) VALUES (gen_random_uuid(), 'a', '1', now() - interval '2 h')`)
	w.WaitConfirmed()
	var slow sync.WaitGroup
	slow.Go(func() { pass(t.Context(), time.Hour) })
	t.Cleanup(slow.Wait)
	log.await(`msg="retention falls behind the writers" code=retention_failed reason="the rows that were written in`)
	w.Exec(`INSERT INTO released DEFAULT VALUES`)
	slow.Wait()
	log.await(`msg="old events are deleted" rows=1`)

	if pass(t.Context(), time.Nanosecond) {
		t.Error("a pass that has deleted nothing is to be continued at once")
	}
	log.await("a pass has not ended within")
}
