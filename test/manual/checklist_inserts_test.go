package manual

import (
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// insertPatience is the lock_timeout of the application's sessions, which turns a longer wait into a failed insert.
// The server counts only the time in a lock's queue, so a busy machine uses it up only if the holder stalls that long.
const insertPatience = "5s"

// failedInserts is the record of the application's inserts that have failed. The writers share it.
type failedInserts struct {
	mu    sync.Mutex
	count int
	first error
}

func (f *failedInserts) add(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.count == 0 {
		f.first = err
	}
	f.count++
}

// take empties the record. Its error counts the failures, and wraps the first.
func (f *failedInserts) take() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.count == 0 {
		return nil
	}
	err := fmt.Errorf("%d inserts have failed, or waited for a lock for %s; the first: %w",
		f.count, insertPatience, f.first)
	f.count = 0
	return err
}

// recordInsert takes the result of a writer's insert. Every error counts, also that of a stopped server, so a procedure
// stops the writers wherever its page does not let the application write.
func (p *production) recordInsert(err error) {
	testHasEnded := p.t.Context().Err() != nil
	if err != nil && !testHasEnded {
		p.failed.add(err)
	}
}

// noInsertHasFailed judges the inserts since its last call.
func (p *production) noInsertHasFailed() {
	p.t.Helper()
	if err := p.failed.take(); err != nil {
		p.t.Error(err)
	}
}

// The judge's record shows each way in which something can keep the application from writing.
func TestJudgeSeesFailedInserts(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	p := followChecklist(t, checklist{})
	for _, fault := range []struct{ name, begin, end, sqlState string }{
		{name: "a long lock", begin: "BEGIN; LOCK outbox", end: "ROLLBACK", sqlState: "55P03"},
		{
			name:     "a rejected row",
			begin:    "ALTER TABLE outbox ADD CONSTRAINT no CHECK (false) NOT VALID",
			end:      "ALTER TABLE outbox DROP CONSTRAINT no",
			sqlState: "23514",
		},
		{
			name: "a terminated session",
			begin: `CREATE FUNCTION quit() RETURNS trigger LANGUAGE plpgsql
					AS 'BEGIN PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(60); END';
				CREATE TRIGGER quit BEFORE INSERT ON outbox EXECUTE FUNCTION quit()`,
			end:      "DROP FUNCTION quit CASCADE",
			sqlState: "57P01",
		},
	} {
		p.more(shopWriters)
		p.noInsertHasFailed()

		culprit := sandbox.Connect(t, p.pg.URL("shop"))
		_, err := culprit.Exec(t.Context(), fault.begin)
		p.must(err)
		var verdict error
		sandbox.WaitFor(t, harness.Limit, "the record shows "+fault.name, func() (bool, error) {
			verdict = p.failed.take()
			return verdict != nil, nil
		})
		if cause, ok := errors.AsType[*pgconn.PgError](verdict); !ok || cause.Code != fault.sqlState {
			t.Errorf("after %s: %v; want SQLSTATE %s", fault.name, verdict, fault.sqlState)
		}
		_, err = culprit.Exec(t.Context(), fault.end)
		p.must(err)

		p.stopWriters()
		_ = p.failed.take() // the other writers have met the same fault
		p.startWriters()
	}
	p.judge(aftermath{})
}
