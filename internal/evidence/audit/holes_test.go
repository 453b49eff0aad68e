package audit

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/outbox"
)

// publishEach stores a message without a receipt for each letter: f is another publisher's, o is one of this slot,
// and g is one of this slot that is gone again.
func (s *ledgerScene) publishEach(letters string) {
	s.t.Helper()
	for _, letter := range letters {
		m := nats.NewMsg(s.Stream)
		if letter != 'f' {
			m.Header.Set(outbox.HeaderMsgID, nats.NewInbox())
			m.Header.Set(outbox.HeaderPosition, s.ownPosition())
		}
		ack, err := s.js.PublishMsg(s.ctx, m)
		s.must(err)
		if letter == 'g' {
			stream, err := s.js.Stream(s.ctx, s.Stream)
			s.must(err)
			s.must(stream.DeleteMsg(s.ctx, ack.Sequence))
		}
	}
}

// ownPosition returns the header Relay-Position of a message of this slot and this cluster.
func (s *ledgerScene) ownPosition() string {
	return s.Slot.Slot + "@" + s.text(`SELECT system_identifier::text FROM pg_control_system()`) + " 0/1 0"
}

// accounted lists the sequences that the chunks without entries account for.
func (s *ledgerScene) accounted() string {
	s.t.Helper()
	return s.text(`SELECT string_agg(DISTINCT n::text, '') FROM relay_state.ledger, generate_series(first_seq, last_seq) n
		WHERE version = 1 AND NOT acked AND n > 0`)
}

// A comparison without a snapshot may account only for sequences that cannot have been a row's (I11). A further message
// arrives after the check.
func TestOnlySequencesOfOthersAreAccountedFor(t *testing.T) {
	t.Parallel()
	s := newLedgerScene(t)
	for name, c := range map[string]struct {
		messages      string
		sign          bool   // of trouble, such as a dropped receipt
		passed        uint64 // the position's sequence
		pass, sweep   string // the sequences that each accounts for
		needsSnapshot bool
	}{
		"other publishers":            {messages: "fff", sign: true, pass: "123", sweep: "123"},
		"an own message first":        {messages: "off", needsSnapshot: true},
		"an own message last":         {messages: "ffo", needsSnapshot: true},
		"no receipt was dropped":      {messages: "fgf", pass: "123", sweep: "123"},
		"the first is gone":           {messages: "gff", sign: true, needsSnapshot: true},
		"one between is gone":         {messages: "fgf", sign: true, needsSnapshot: true},
		"the last is gone":            {messages: "ffg", sign: true, needsSnapshot: true},
		"a hole before the last pass": {messages: "gff", passed: 1, pass: "23", needsSnapshot: true},
		"a message before that pass":  {messages: "fff", passed: 1, pass: "23", sweep: "123"},
	} {
		begin := func() *facts {
			s.reset()
			s.position.Sequence = c.passed
			if c.sign {
				s.noteSign("a test")
			}
			s.publishEach(c.messages)
			now := s.look()
			s.publishEach("g")
			return now
		}
		now := begin()
		s.must(s.compare(reconcile.Accounts(), nil, func(ctx context.Context, comparison *reconcile.Comparison) error {
			return s.accountRecent(ctx, comparison, now, &reconcile.Tally{})
		}))
		if got := s.accounted(); got != c.pass {
			t.Errorf("%s: a pass accounts for %q, want %q", name, got, c.pass)
		}
		swept := s.beginSweep(begin())
		s.must(s.compare(reconcile.Accounts(), nil, func(ctx context.Context, comparison *reconcile.Comparison) error {
			return s.conclude(ctx, s.conn, comparison, swept)
		}))
		if got := s.accounted(); got != c.sweep || swept.needsSnapshot != c.needsSnapshot {
			t.Errorf("%s: a sweep accounts for %q, want %q, and asks for a snapshot: %t", name, got, c.sweep, swept.needsSnapshot)
		}
	}
}

// A row that is not settled may be the one whose message is gone.
func TestOpenRowKeepsAHoleOpen(t *testing.T) {
	t.Parallel()
	s := newLedgerScene(t)
	s.reset()
	s.publishEach("g")
	now := s.look()
	s.must(s.compare(reconcile.Accounts(), nil, func(ctx context.Context, c *reconcile.Comparison) error {
		swept := s.beginSweep(now)
		swept.tally.Counts[verdict.Pending] = 1
		s.must(swept.examineHoles(ctx, c))
		if s.accounted() != "" {
			t.Error("a sweep with a pending row has closed the hole")
		}
		var tally reconcile.Tally
		tally.Counts[verdict.Unknown] = 1
		return s.accountRecent(ctx, c, now, &tally)
	}))
	if s.accounted() != "" {
		t.Error("a pass with an unknown row has closed the hole")
	}
}

// A row of the last table may have been stored at a hole. Once that is closed, only an entry keeps it from counting as
// missing, and being sent again (I11). The row of a message that comes and goes during the comparison is not seen.
func TestHolesAreClosedOnlyWithAnEntryForEveryRow(t *testing.T) {
	t.Parallel()
	s := newLedgerScene(t)
	both := s.Slot.Tables
	snapshot := func() reconcile.Selection { return reconcile.Sweep(nil) }
	refusing := func(table, condition string) func() reconcile.Selection {
		return func() reconcile.Selection {
			s.exec(`ALTER TABLE relay_state.` + table + ` ADD CONSTRAINT refusal CHECK (` + condition + `) NOT VALID`)
			return snapshot()
		}
	}
	for name, c := range map[string]struct {
		selected  func() reconcile.Selection
		accounted string
		fails     bool
	}{
		"all rows of a snapshot": {selected: snapshot, accounted: "12"},
		"a scan":                 {selected: s.scan},
		"a slice": {
			selected: func() reconcile.Selection { return reconcile.Slice(rowset.AllRows(), nil) },
		},
		"the rows since a time": {selected: func() reconcile.Selection { return reconcile.Everything(time.Now()) }},
		"a table is not listed": {selected: func() reconcile.Selection {
			s.Slot.Tables = both[:1]
			return snapshot()
		}},
		"the entry is refused":  {selected: refusing("ledger", `entries = ''`), fails: true},
		"the header is refused": {selected: refusing("slots", `false`), fails: true},
	} {
		s.Slot.Tables = both
		s.reset()
		s.insert("first", 5)
		s.insert("last", 7)
		s.publishEach("gg")
		var once sync.Once
		progress := func(string, uint64, uint64) { once.Do(func() { s.publishEach("g") }) }
		err := s.compare(c.selected(), progress, func(ctx context.Context, comparison *reconcile.Comparison) error {
			_, err := record(ctx, comparison, notAllRows)
			return err
		})
		got := s.accounted()
		lacksEntry := !s.hasEntry(5) || !s.hasEntry(7)
		if got != c.accounted || (err != nil) != c.fails || got != "" && lacksEntry {
			t.Errorf("%s: accounted for %q, want %q; the last row has an entry: %t; %v", name, got, c.accounted, s.hasEntry(7), err)
		}
	}
}

// Three messages are gone, and the second may have been the row's. Evidence that only surrounds or resembles its
// sequence does not account for it.
func TestRowAtAHoleIsUnknown(t *testing.T) {
	t.Parallel()
	s := newLedgerScene(t)
	all := ledger.Range{First: 1, Last: 3}
	write := func(l ledger.Ledger, of ledger.StreamID) {
		s.must(l.Write(s.ctx, ledger.Chunk{Stream: of, Range: all}))
	}
	for name, c := range map[string]struct {
		evidence func(present ledger.StreamID)
		want     verdict.Kind
	}{
		"it is accounted for": {func(id ledger.StreamID) { write(s.ledger(), id) }, verdict.Missing},
		"receipts around it":  {func(id ledger.StreamID) { s.addReceipts(id, 1, 3) }, verdict.Unknown},
		"another stream's":    {func(id ledger.StreamID) { write(s.ledger(), id-1) }, verdict.Unknown},
		"another slot's": {
			func(id ledger.StreamID) { write(ledger.Ledger{Conn: s.conn, Slot: "neighbour"}, id) }, verdict.Unknown,
		},
		"the broker has issued it again": {func(id ledger.StreamID) {
			write(s.ledger(), id)
			newest, err := s.ledger().Newest(s.ctx)
			s.must(err)
			observed := s.look().stream.Observed
			s.must(s.ledger().Update(s.ctx, true, func(h *ledger.Header) error {
				h.Observe(observed)
				h.Lose(ledger.Loss{Range: ledger.Range{First: 2}, Chunk: newest, Rewound: true})
				return nil
			}))
		}, verdict.Unknown},
	} {
		s.reset()
		s.insert("last", 7)
		s.publishEach("ggg")
		c.evidence(ledger.IDOf(s.look().stream.Observed.Created))
		var got []verdict.Kind
		rows := reconcile.Slice(rowset.AllRows(), nil)
		s.must(s.compare(rows, nil, func(ctx context.Context, c *reconcile.Comparison) error {
			return c.Each(ctx, func(v reconcile.Verdict) { got = append(got, v.Kind) })
		}))
		if len(got) != 1 || got[0] != c.want {
			t.Errorf("%s: the verdicts are %v, want %v", name, got, c.want)
		}
	}
}

// The rows of the last table are one more than a chunk holds. A row without an entry would be sent, although it
// predates the slot or may have been stored (I11).
func TestRowBehindAFullChunkGetsItsEntry(t *testing.T) {
	t.Parallel()
	const rows = ledger.ChunkEntries + 1
	s := newLedgerScene(t)
	for name, write := range map[string]func() error{
		"a baseline": func() error {
			return reconcile.Baseline(s.ctx, s.Config, s.conn, s.Slot.Tables, func(outbox.Table, int64) {})
		},
		"a sweep": func() error {
			return s.compare(reconcile.Sweep(nil), nil, func(ctx context.Context, c *reconcile.Comparison) error {
				_, err := record(ctx, c, notAllRows)
				return err
			})
		},
	} {
		s.reset()
		s.exec(`INSERT INTO last SELECT gen_random_uuid(), 'a', '1', now() FROM generate_series(1, $1)`, rows)
		s.publishEach("g")
		// The write of the full chunk is refused, then that of the next, and then none.
		for refused, complete := range map[int]bool{ledger.ChunkEntries: false, 1: false, rows: true} {
			s.exec(fmt.Sprintf(`DELETE FROM relay_state.ledger; ALTER TABLE relay_state.ledger ADD CONSTRAINT refusal
				CHECK (length(entries) / %d <> %d)`, ledger.EntryBytes, refused))
			err := write()
			s.exec(`ALTER TABLE relay_state.ledger DROP CONSTRAINT refusal`)
			marked := s.text(`EXISTS (SELECT FROM relay_state.ledger WHERE baseline = 'public.last')`) == "true"
			entries := s.text(`SELECT sum(length(entries) / $1) FROM relay_state.ledger`, ledger.EntryBytes)
			if marked != complete || (err == nil) != complete || complete && entries != fmt.Sprint(rows) {
				t.Errorf("%s without chunks of %d: %s entries, marked as complete: %t, %v", name, refused, entries, marked, err)
			}
		}
	}
}
