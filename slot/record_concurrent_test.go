package slot

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/sandbox"
)

// whileItWaitsForTheRecord plays another writer of the record. It holds the record's lock, starts write, and calls
// meanwhile once write waits for that lock. It returns the error of write, which must not use b.conn.
//
// It holds the lock in shared mode, so write waits only if it asks for the exclusive one.
func (b *slotDatabase) whileItWaitsForTheRecord(write func() error, meanwhile func()) error {
	b.Helper()
	b.exec(fmt.Sprintf(`SELECT pg_advisory_lock_shared(%d)`, recordLock))
	done := make(chan error, 1)
	go func() { done <- write() }()
	sandbox.WaitFor(b, testLimit, "a wait for the lock of the record", func() (bool, error) {
		const waiters = `SELECT count(*) FROM pg_locks
			WHERE locktype = 'advisory' AND NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))`
		return len(done) > 0 || b.count(waiters) > 0, nil
	})
	if len(done) > 0 {
		b.Fatalf("the write has not waited for the lock of the record: %v", <-done)
	}
	meanwhile()
	b.exec(`SELECT pg_advisory_unlock_all()`)
	return <-done
}

// notesOf returns what a record says about one slot, as text.
func notesOf(m Mark, slot string) string {
	return fmt.Sprintf("begin %s, serves %v, released %v, losses %v, ledger %t",
		Mark{Slots: map[string]Begin{slot: m.Slots[slot]}}, m.Serves[slot], m.Released[slot], m.Losses[slot],
		slices.Contains(m.Ledgers, slot))
}

// recordWrite is a way to change the record. shows reports whether a record has that change.
type recordWrite struct {
	name  string
	write func(context.Context, State) error
	shows func(Mark) bool
}

// recordWrites returns each way in which b can change its record. Each builds on those before it.
func recordWrites(b *slotDatabase) []recordWrite {
	slot := b.cfg.Slot
	both := b.withTables("outbox", "second").cfg
	lost := func(n int64) []Interval { return []Interval{seconds(10*n, 10*n+1)} }
	hasLost := func(n int64) func(Mark) bool {
		return func(m Mark) bool { return slices.Contains(m.Losses[slot].Intervals, lost(n)[0]) }
	}
	return []recordWrite{
		{
			"Park",
			func(ctx context.Context, _ State) error { return Park(ctx, b.conn, b.cfg, []string{"a"}) },
			func(m Mark) bool { return slices.Contains(m.Parked, "a") },
		},
		{
			"ParkReused",
			func(ctx context.Context, _ State) error { return ParkReused(ctx, b.conn, b.cfg, []string{"b"}) },
			func(m Mark) bool { return slices.Contains(m.Parked, "b") && slices.Contains(m.Reused, "b") },
		},
		{
			"Unpark",
			func(ctx context.Context, _ State) error { return Unpark(ctx, b.conn, b.cfg, []string{"a"}) },
			func(m Mark) bool { return !slices.Contains(m.Parked, "a") && slices.Contains(m.Parked, "b") },
		},
		{
			"NoteLedger",
			func(ctx context.Context, _ State) error { return NoteLedger(ctx, b.conn, b.cfg) },
			func(m Mark) bool { return slices.Contains(m.Ledgers, slot) },
		},
		{
			"Record",
			func(ctx context.Context, s State) error { return s.Record(ctx, b.conn, b.cfg, "why") },
			func(m Mark) bool { return m.Slots[slot].open() },
		},
		{
			"RecordExamined",
			func(ctx context.Context, s State) error { return s.RecordExamined(ctx, b.conn, b.cfg, lost(1)) },
			func(m Mark) bool { return hasLost(1)(m) && m.Slots[slot].open() },
		},
		{
			"RecordLosses",
			func(ctx context.Context, s State) error { return s.RecordLosses(ctx, b.conn, b.cfg, lost(2)) },
			hasLost(2),
		},
		{
			"AcceptLosses",
			func(ctx context.Context, _ State) error { return AcceptLosses(ctx, b.conn, b.cfg, lost(1)[0].To) },
			func(m Mark) bool { return slices.Equal(m.Losses[slot].Intervals, lost(2)) },
		},
		{
			"RecordRepair",
			func(ctx context.Context, s State) error {
				_, err := s.RecordRepair(ctx, b.conn, b.cfg, Filled{MayBeLost: lost(3)})
				return err
			},
			func(m Mark) bool { return hasLost(3)(m) && !m.Slots[slot].open() && slices.Contains(m.Parked, "b") },
		},
		{
			"Replace",
			func(ctx context.Context, _ State) error {
				fill := func(context.Context, Before) (Filled, error) { return Filled{MayBeLost: lost(4)}, nil }
				_, err := Replace(ctx, b.cc, b.cfg, CreateOptions{}, fill)
				return err
			},
			hasLost(4),
		},
		{
			"Create, for a table that joins",
			func(ctx context.Context, _ State) error {
				_, err := Create(ctx, b.cc, both, CreateOptions{})
				return err
			},
			func(m Mark) bool { return len(m.Serves[slot]) == 2 },
		},
		{
			"Release",
			func(ctx context.Context, _ State) error {
				return Release(ctx, b.conn, b.cfg, []string{"public.second"})
			},
			func(m Mark) bool {
				_, servedByNeighbour := m.Tables["public.second"]
				return len(m.Serves[slot]) == 1 && servedByNeighbour
			},
		},
		{
			"Drop",
			func(ctx context.Context, _ State) error { return Drop(ctx, b.conn, b.cfg, DropOptions{}) },
			func(m Mark) bool { return m.Slots[slot].Dropped },
		},
		{
			"Create, for a new slot",
			func(ctx context.Context, _ State) error {
				_, err := Create(ctx, b.cc, b.cfg, CreateOptions{})
				return err
			},
			func(m Mark) bool { return !m.Slots[slot].Dropped && m.Slots[slot].open() },
		},
	}
}

// The slots of a publication share one record. While each write waits for its lock, a neighbour records a gap, a loss
// and a parked event. The write must keep all of that.
func TestEachWriteOfTheRecordKeepsAConcurrentOne(t *testing.T) {
	t.Parallel()
	for name, schema := range map[string][]string{"both copies": {state.DDL}, "only the comment": nil} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newSlotDatabase(t)
			b.exec(schema...)
			b.exec(`CREATE TABLE second (LIKE outbox)`)
			b.create()
			const neighbour = "neighbour"
			writer := &slotDatabase{TB: t, cc: b.cc, conn: connect(t, b.cc), cfg: b.cfg}
			for i, w := range recordWrites(writer) {
				ctx := b.ctx()
				before := b.inspect()
				var theirs Mark
				err := b.whileItWaitsForTheRecord(func() error { return w.write(ctx, before) }, func() {
					m := b.record()
					m.Slots[neighbour] = Begin{At: hour(int64(i)).UTC(), Gap: true, Reason: w.name}
					m.Serves[neighbour] = Relations{"public.outbox": {1}, "public.second": {2}}
					m.Ledgers = append(m.Ledgers, without([]string{neighbour}, m.Ledgers)...)
					m.Parked = append(m.Parked, w.name)
					m.lose(neighbour, []Interval{seconds(0, int64(i+1))})
					b.exec(commentSQL(b.cfg, m.String()))
					theirs = b.record()
				})
				after := b.record()
				if err != nil || !w.shows(after) {
					t.Fatalf("%s has not changed the record as it should: %v, %s", w.name, err, after)
				}
				if got, want := notesOf(after, neighbour), notesOf(theirs, neighbour); got != want {
					t.Errorf("%s has changed the neighbour's notes:\n got %s\nwant %s", w.name, got, want)
				}
				if !slices.Contains(after.Parked, w.name) {
					t.Errorf("%s has lost the neighbour's parked event", w.name)
				}
			}
		})
	}
}

// The statement for the publication's owner has a whole record, so it must fail behind a concurrent write.
func TestOwnersStatementYieldsToAConcurrentWrite(t *testing.T) {
	t.Parallel()
	b := newSlotDatabase(t)
	b.insert(1)
	b.create()
	before := b.inspect()
	// Another publication still has the comment that the statement expects.
	b.exec(`CREATE PUBLICATION twin`, commentSQL(Config{Publication: "twin"}, before.Publication.Comment))
	owner := connect(t, b.cc)
	ctx := b.ctx()
	err := b.whileItWaitsForTheRecord(
		func() error {
			_, err := owner.Exec(ctx, before.SettledSQL(b.cfg))
			return err
		},
		func() { b.must(Park(ctx, b.conn, b.cfg, []string{"a"})) },
	)
	if err == nil {
		t.Error("the statement has overwritten a newer record")
	}
	b.wantParked("a")
}

// Only the copy in relay_state has this gap. While another session keeps that copy from being read, the comment alone
// must not pass for the record.
func TestUnreadCopyOfTheRecordIsAnError(t *testing.T) {
	t.Parallel()
	b := slotDatabaseWithRecord(t)
	grantee := b.grantee()
	b.must(grantee.inspect().Record(b.ctx(), grantee.conn, b.cfg, "why"))
	reader := connect(t, b.cc)
	_, err := reader.Exec(b.ctx(), `SET lock_timeout = '1ms'`)
	b.must(err)
	b.exec(`BEGIN`, `LOCK TABLE relay_state.slots`)
	_, errInspect := Inspect(b.ctx(), reader, b.cfg)
	_, errRead := ReadMark(b.ctx(), reader, b.cfg)
	b.exec(`ROLLBACK`)
	const lockTimeout = "55P03"
	if sqlState(errInspect) != lockTimeout || sqlState(errRead) != lockTimeout {
		t.Errorf("Inspect returned %v, and ReadMark %v", errInspect, errRead)
	}
}

// After a write that is refused for good, the caller goes on and leaves it to the owner. A lost race, a full disk or a
// shutdown must stop the caller instead.
func TestPassingFailureOfAWriteIsNoRefusal(t *testing.T) {
	t.Parallel()
	for _, code := range []string{"08006", "25006", "40P01", "53100", "55P03", "57P01", codeInsufficientPrivilege} {
		if got := refusedForGood(&pgconn.PgError{Code: code}); got != (code == codeInsufficientPrivilege) {
			t.Errorf("%s is a refusal for good: %t", code, got)
		}
	}
}
