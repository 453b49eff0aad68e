package evidence

import (
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// The created_at of event i.
const (
	atInsert   = "clock_timestamp()"
	atBegin    = "now()"
	descending = "now() - i * interval '1 ms'"
)

// WAL replay sets cmin to 0, except in the rows of a full-page image.
func TestRepairKeepsTheOrderWithinATransaction(t *testing.T) {
	t.Parallel()
	const onePage, manyPages, pageEach = 10, 1000, 5000 // the bytes of a row
	for name, c := range map[string]struct {
		fate        fate
		commitTimes string
		createdAt   string
		rowBytes    int
		exact       bool
	}{
		"a crash":                                 {crashes, "on", atInsert, manyPages, true},
		"a failover":                              {failsOver, "on", atInsert, manyPages, true},
		"a crash, and then a clean restart":       {crashesAndRestarts, "on", atInsert, manyPages, true},
		"a crash without commit times":            {crashes, "off", atInsert, manyPages, false},
		"equal times on one page":                 {crashes, "on", atBegin, onePage, true},
		"equal times on several pages":            {crashes, "on", atBegin, manyPages, false},
		"backdated rows and a clean restart":      {restartsCleanly, "on", descending, pageEach, false},
		"equal times and a filled gap":            {fillsAGapAndRestarts, "on", atBegin, pageEach, false},
		"a crash with local times east of UTC":    {crashesWithLocalTimes, "off", atInsert + " AT TIME ZONE INTERVAL '9 h'", manyPages, false},
		"a crash with numbered, backdated events": {crashesWithNumbers, "on", descending, manyPages, false},
		"equal times without a replay":            {keepsRunning, "on", atBegin, pageEach, true},
		"backdated rows without a replay":         {keepsRunning, "on", descending, pageEach, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name != "a crash" {
				sandbox.Long(t)
			}
			pg := harness.OwnPostgres(t, map[string]string{"track_commit_timestamp": c.commitTimes, "full_page_writes": "on"})
			s := fixture.NewScene(t, harness.Config{Postgres: pg})
			s.Exec(`ALTER TABLE outbox ADD filler text, ALTER filler SET STORAGE PLAIN,
				ALTER filler SET DEFAULT '` + strings.Repeat("x", c.rowBytes) + `'`)
			s.Deliver(1)
			s.LoseSlot(0)
			s.CreatedAt = c.createdAt
			c.fate(s, pg)

			plan := s.MustDo("repair", "--yes")
			s.ExpectIDs(fixture.EventIDs(1, s.Written))
			if exact := !strings.Contains(plan, "perhaps swap events"); exact != c.exact {
				t.Errorf("the plan calls its order exact: %t, want %t\n%s", exact, c.exact, plan)
			}
		})
	}
}

// A fate commits one transaction, and then does something to the server.
type fate func(*fixture.Scene, *sandbox.Postgres)

// writeAcrossCheckpoint commits one transaction with a statement for each event. The first insert after the checkpoint
// logs an image of its page.
func writeAcrossCheckpoint(s *fixture.Scene) {
	s.Exec("BEGIN")
	for i := range 20 {
		if i == 10 {
			s.Exec("CHECKPOINT")
		}
		s.Write(1)
	}
	s.Exec("COMMIT")
}

func keepsRunning(s *fixture.Scene, _ *sandbox.Postgres) { writeAcrossCheckpoint(s) }

func crashes(s *fixture.Scene, pg *sandbox.Postgres) {
	writeAcrossCheckpoint(s)
	stopAndStart(s, pg, sandbox.Immediate)
	expectLostCommands(s)
}

func crashesWithLocalTimes(s *fixture.Scene, pg *sandbox.Postgres) {
	s.Exec(`ALTER TABLE outbox ALTER created_at TYPE timestamp USING created_at AT TIME ZONE 'UTC'`)
	crashesAndRestarts(s, pg)
}

func crashesWithNumbers(s *fixture.Scene, pg *sandbox.Postgres) {
	s.Exec(`CREATE SEQUENCE version;
		ALTER TABLE outbox ALTER aggregate_id SET DEFAULT 'one', ALTER sequence SET DEFAULT nextval('version')`)
	crashes(s, pg)
}

func restartsCleanly(s *fixture.Scene, pg *sandbox.Postgres) {
	writeAcrossCheckpoint(s)
	stopAndStart(s, pg, sandbox.Fast)
}

// The transaction's first write begins a new page, and its second row fits only into the end of the page before.
func fillsAGapAndRestarts(s *fixture.Scene, pg *sandbox.Postgres) {
	s.Exec(`CREATE SEQUENCE inserts;
		ALTER TABLE outbox ALTER filler SET DEFAULT repeat('x', ('{7000,2000}'::int[])[nextval('inserts')])`)
	s.Exec("BEGIN")
	for range 2 {
		s.Write(1)
	}
	s.Exec("COMMIT")
	if pages := s.Text(`SELECT array_agg((ctid::text::point)[0] ORDER BY payload) FROM outbox`); pages != "{0,1,0}" {
		s.T.Fatalf("the rows are on the pages %s", pages)
	}
	stopAndStart(s, pg, sandbox.Fast)
}

// After the second start, the server no longer shows that it has replayed anything.
func crashesAndRestarts(s *fixture.Scene, pg *sandbox.Postgres) {
	crashes(s, pg)
	stopAndStart(s, pg, sandbox.Fast)
}

func failsOver(s *fixture.Scene, primary *sandbox.Postgres) {
	standby, err := primary.StartStandby(s.T.Context())
	s.Must(err)
	s.T.Cleanup(func() { _ = standby.Close() })
	s.Conn = harness.Connect(s.T, s.World)
	writeAcrossCheckpoint(s)
	s.Conn = sandbox.Connect(s.T, strings.Replace(s.Database, primary.Addr(), standby.Addr(), 1))
	s.Await(`SELECT count(*) = $1 FROM outbox`, s.Written)
	s.Must(standby.TakeOver(s.T.Context()))
	s.PGProxy.SetTarget(standby.Addr())
	expectLostCommands(s)
}

func stopAndStart(s *fixture.Scene, pg *sandbox.Postgres, mode sandbox.StopMode) {
	s.Must(pg.Stop(s.T.Context(), mode))
	fixture.ChangeFor(s.T, pg.Start, s)
}

// expectLostCommands ends the test unless cmin contradicts the order of the inserts, which the payloads have.
func expectLostCommands(s *fixture.Scene) {
	s.T.Helper()
	contradicts := s.Text(`EXISTS (SELECT FROM outbox a, outbox b
		WHERE a.xmin = b.xmin AND a.payload < b.payload AND a.cmin::text::int > b.cmin::text::int)`)
	if contradicts != "true" {
		s.T.Fatalf("the replay has left the commands in order: %s", s.Text(`SELECT array_agg(cmin ORDER BY payload) FROM outbox`))
	}
}
