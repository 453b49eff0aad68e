package delivery

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// A walsender that deletes spill files, or works through a large transaction of other tables, answers nobody. Its successor
// would begin that work again, so relay keeps the session, and says why nothing is delivered.
func TestBusyWalsenderKeepsItsSession(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Postgres: harness.OwnPostgres(t, nil), Stream: harness.Window100ms})
	watch := w.Watch()
	defer watch.Stop()
	hook, starts := sandbox.HoldFirst(func(m sandbox.PgMessage) bool { return !m.ToServer && m.Type == 'W' }) // CopyBothResponse
	w.PGProxy.OnPg(hook)
	fixture.Insert(w, 1, 3)
	relay := w.Start("--listen=127.0.0.1:0", "--session-timeout="+fixture.Unhurried(2*time.Second).String())
	ask := harness.Asks(t, relay.Log)
	<-starts
	var walsender int
	if err := w.Conn.QueryRow(t.Context(), "SELECT active_pid FROM pg_replication_slots").Scan(&walsender); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Kill(walsender, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	thaw := func() { _ = syscall.Kill(walsender, syscall.SIGCONT) }
	defer thaw()

	const decoding = "PostgreSQL is decoding"
	pageSays := func(want bool) {
		t.Helper()
		sandbox.WaitFor(t, harness.Limit, "the cached page follows", func() (bool, error) {
			_, page := ask("/")
			return strings.Contains(page, decoding) == want, nil
		})
	}
	reported := func(times int) {
		t.Helper()
		sandbox.WaitFor(t, harness.Limit, "relay logs the silence", func() (bool, error) { return harness.Lines(relay.Log(), decoding) == times, nil })
		pageSays(true)
		harness.Says(t, "status", harness.Answer(w, "status", "--relay="+harness.Listens.FindStringSubmatch(relay.Log())[1]), decoding)
	}
	reported(1) // at the start of the session
	w.PGProxy.Release()
	harness.Leads(t, relay)
	reported(2) // in the session

	thaw()
	fixture.Insert(w, 4, 4)
	w.ExpectIDs(fixture.EventIDs(1, 4))
	pageSays(false)
	if n := warnings(relay); n > 0 {
		t.Errorf("%d warnings", n)
	}
	oneHolder(t, watch)
	harness.Stopped(t, relay)
}
