package workflow_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"strconv"
	"strings"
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
	pass := retentionPasses(w, log)
	w.Exec(`CREATE TABLE released ();
		CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS
			$$ BEGIN WHILE NOT EXISTS (SELECT FROM public.released) LOOP PERFORM pg_sleep(0.02); END LOOP; RETURN NULL; END $$;
		CREATE TRIGGER hold BEFORE DELETE ON outbox EXECUTE FUNCTION hold()`)
	// The first pass must not wait for the relay's start: the time since it began is the second pass's limit.
	w.Start().WaitLog("msg=leading")
	w.WaitConfirmed()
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
}

// slowDeletions returns a world with old rows that take a statement each, and a trigger that draws each statement out
// until table released has a row. Together they last for several times the limit.
func slowDeletions(t *testing.T) (w *harness.World, rows int, limit time.Duration) {
	t.Helper()
	rows, limit = 40, min(sandbox.Stretch(5*time.Second), 20*time.Second) // the tests sit the limit out
	w = harness.New(t, harness.Config{DDL: []string{
		`CREATE TABLE outbox (id uuid, topic text NOT NULL, payload jsonb NOT NULL, created_at timestamptz NOT NULL,
			heap serial) PARTITION BY LIST (heap)`,
		fmt.Sprintf(`DO $$ BEGIN FOR i IN 1..%d LOOP
			EXECUTE format('CREATE TABLE heap_%%s PARTITION OF outbox FOR VALUES IN (%%s)', i, i); END LOOP; END $$`, rows),
		fmt.Sprintf(`CREATE TABLE released ();
			CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS
				$$ BEGIN PERFORM pg_sleep(%f) WHERE NOT EXISTS (SELECT FROM public.released); RETURN OLD; END $$;
			CREATE TRIGGER hold BEFORE DELETE ON outbox FOR EACH ROW EXECUTE FUNCTION hold()`, limit.Seconds()/20),
	}})
	w.Start()
	w.Exec(`INSERT INTO outbox (id, topic, payload, created_at)
		SELECT gen_random_uuid(), 'a', '1', now() - interval '2 h' FROM generate_series(1, $1::int)`, rows)
	w.WaitConfirmed()
	return w, rows, limit
}

// A pass that was cut off would begin a day's partition anew each time, and never drop it.
func TestSlowPassGoesOn(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w, rows, limit := slowDeletions(t)
	log := &command{t: t}
	var slow sync.WaitGroup
	slow.Go(func() { retentionPasses(w, log)(t.Context(), limit) })
	t.Cleanup(slow.Wait)
	log.await(`msg="retention falls behind the writers" code=retention_failed reason="a pass has not ended within`)
	w.Exec(`INSERT INTO released DEFAULT VALUES`)
	slow.Wait()
	if want := fmt.Sprintf(`msg="old events are deleted" rows=%d `, rows); !strings.Contains(log.String(), want) {
		t.Errorf("the pass has not deleted all %d rows:\n%s", rows, log)
	}
}

// The server stops answering in the middle of a pass, while its connections stay open.
func TestStalledPassEnds(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w, rows, limit := slowDeletions(t)
	log := &command{t: t}
	config := w.Conn.Config()
	proxy := harness.Proxy(t, net.JoinHostPort(config.Host, strconv.Itoa(int(config.Port))))
	database, err := url.Parse(w.Database)
	if err != nil {
		t.Fatal(err)
	}
	database.Host = proxy.Addr()
	p := pipelineOf(w, log)
	p.DatabaseURL = database.String()

	var stalled sync.WaitGroup
	stalled.Go(func() { workflow.RetentionPasses(p, time.Hour)(t.Context(), limit) })
	t.Cleanup(stalled.Wait)
	sandbox.WaitFor(t, harness.Limit, "a row is deleted", func() (deleted bool, err error) {
		err = w.Conn.QueryRow(t.Context(), `SELECT count(*) < $1 FROM outbox`, rows).Scan(&deleted)
		return deleted, err
	})
	proxy.Freeze()
	log.await(`code=retention_failed reason="a pass has made no progress for`)
}

// A day's rows come due at once, so their pass takes longer than the time since the last one. A lock holds it up for
// seconds here.
func TestPartitionIsNotBehind(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w, log := harness.New(t, harness.Config{DDL: []string{
		`CREATE TABLE outbox (id uuid, topic text NOT NULL, payload jsonb NOT NULL, created_at timestamptz NOT NULL) PARTITION BY RANGE (created_at)`,
		`CREATE TABLE young PARTITION OF outbox FOR VALUES FROM ('2021-01-01') TO (MAXVALUE)`,
	}}), &command{t: t}
	pass, began := retentionPasses(w, log), time.Now()
	pass(t.Context(), time.Hour)
	w.Exec(`CREATE TABLE old PARTITION OF outbox FOR VALUES FROM ('2020-01-01') TO ('2020-01-02')`)
	w.Exec(`BEGIN; SELECT FROM outbox`)
	var slow sync.WaitGroup
	slow.Go(func() { pass(t.Context(), time.Hour) })
	t.Cleanup(slow.Wait)
	var waits time.Time
	sandbox.WaitFor(t, harness.Limit, "the pass has waited for longer than the time before it", func() (bool, error) {
		var waiting bool
		err := w.Conn.QueryRow(t.Context(), `SELECT EXISTS (SELECT FROM pg_inherits WHERE inhdetachpending)`).Scan(&waiting)
		if waiting && waits.IsZero() {
			waits = time.Now()
		}
		return waiting && time.Since(waits) > waits.Sub(began), err
	})
	w.Exec(`ROLLBACK`)
	slow.Wait()
	log.await(`partitions=[public.old]`)
	lacks(t, log.String(), "WARN")
}

// A bare relay setup would recreate the stream without its limits.
func TestRetentionAdvisesOnALostStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newShop(t)
	lose := func() {
		if err := s.JS.DeleteStream(t.Context(), s.StreamName); err != nil {
			t.Fatal(err)
		}
	}
	lose()
	s.do("setup --max-age 7d"+s.mapping, 0, "")
	relay := s.start("run --retention 72h --log-format json").await(`"msg":"leading"`)
	lose()
	_, line, _ := strings.Cut(relay.await(`"code":"retention_failed"`).String(), `"code":"retention_failed"`)
	if line, _, _ = strings.Cut(line, "\n"); !strings.Contains(line, "relay setup --max-age") {
		t.Error(line)
	}
}

func retentionPasses(w *harness.World, log *command) func(ctx context.Context, limit time.Duration) {
	return workflow.RetentionPasses(pipelineOf(w, log), time.Hour)
}

func pipelineOf(w *harness.World, log *command) workflow.Pipeline {
	return workflow.Pipeline{Log: slog.New(slog.NewTextHandler(log, nil)), Config: servers.Config{
		DatabaseURL: w.Database, Database: w.Conn.Config(), NATS: stream.ConnConfig{URL: w.NC.ConnectedUrl()}, Stream: w.StreamName,
		Slot: slot.Config{Slot: w.Slot, Publication: w.Publication, Tables: []outbox.Table{{Schema: "public", Name: "outbox"}}},
	}}
}
