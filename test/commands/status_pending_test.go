package commands

import (
	"context"
	"errors"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/health/checkup"
	"github.com/relay/relay/internal/sandbox"
)

// Without a leader, status estimates the number of pending events from the index on created_at, and marks the estimate.
func TestStatusEstimates(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, flags := range map[string][]string{"one table": nil, "partitions": {"--partition-by=day"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, flags...)
			w.relayed(3)
			w.insert(5000)
			r, got := w.status("")
			if r.Pending.Events == nil || *r.Pending.Events != 5000 || *r.Pending.Exact || *r.Pending.AtLeast ||
				*r.Pending.Source != checkup.PendingRows ||
				!has(r, finding.PendingEstimated) || r.Pending.OldestAgeSeconds != nil {
				t.Errorf("with an index: %s", got.stdout)
			}
			if text := relay(t, w.env, "status"); !strings.Contains(text.stdout, "~ 5 000 events") {
				t.Errorf("%s", text.stdout)
			}
			w.insert(checkup.EstimateMost)
			if r, got = w.status(""); r.Pending.Events == nil || *r.Pending.Events != checkup.EstimateMost || !*r.Pending.AtLeast {
				t.Errorf("more than are counted: %s", got.stdout)
			}
			w.exec(`DROP INDEX outbox_created_at_idx`)
			r, got = w.status("")
			if r.Pending.Events != nil || !has(r, finding.PendingUnknown) || !strings.Contains(got.stdout, "no index on created_at") ||
				r.Lag.Seconds != nil {
				t.Errorf("without an index: %s", got.stdout)
			}
		})
	}
}

// Nonsense in rows and rows that may not be read are no error.
func TestStatusWithOddTimesAndMissingRights(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	w.relayed(1)
	for _, at := range []string{"infinity", "-infinity", "2999-01-01", "1999-01-01"} {
		w.exec(`INSERT INTO outbox (id, topic, payload, created_at) VALUES (gen_random_uuid(), 'x', '{}', '` + at + `')`)
	}
	if r, got := w.status(""); r.Pending.Events == nil || *r.Pending.Events != 0 || *r.Pending.Exact ||
		r.Pending.OldestAgeSeconds != nil || r.Lag.Seconds != nil {
		t.Errorf("%s", got.stdout)
	}
	role := sandbox.Name(t)
	w.exec(`CREATE ROLE ` + role + ` LOGIN PASSWORD 'pw'`)
	t.Cleanup(func() { _, _ = w.conn.Exec(context.WithoutCancel(t.Context()), `DROP ROLE `+role) })
	database, err := url.Parse(w.database)
	if err != nil {
		t.Fatal(err)
	}
	database.User = url.UserPassword(role, "pw")
	w.env = append(w.env, "DATABASE_URL="+database.String())
	if r, got := w.status(""); r.Pending.Events != nil || !strings.Contains(got.stdout, "permission denied") || r.Lag.Bytes == nil {
		t.Errorf("a role without rights: %s", got.stdout)
	}
}

// relayed has a relay store n events, and end.
func (w *world) relayed(n int) {
	w.t.Helper()
	b, _ := w.startRelay()
	b.waitFor(w.t, b.log, "to=publishing") // until then status would compete for the slot
	w.insert(n)
	sandbox.WaitFor(w.t, 20*time.Second, "all are stored", func() (bool, error) {
		r, got := w.status("")
		return messages(r) == uint64(n), errors.New(got.stdout)
	})
	b.stop()
}
