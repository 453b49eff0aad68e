package retention_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/retention"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
	"github.com/relay/relay/test/harness"
)

// Each row that stays fails one condition (I10). Another slot's ledger has settled the ids of the undelivered ones.
func TestRowThatFailsOneConditionStays(t *testing.T) {
	t.Parallel()
	const (
		earlier = iota + 1
		delivered
		tooYoung
		undated
		removed
		archived
		acceptedByNeighbour
		storedByNeighbour
		pending
	)
	eachWayToRead(t, func(t *testing.T, index func(string) string) {
		s := newScene(t, `CREATE TABLE outbox`+columns+`; CREATE TABLE archive () INHERITS (outbox);`+
			index("outbox")+index("archive")+insert("outbox", earlier, old), "outbox")
		s.deliver(insert("outbox", removed, old) + insert("outbox", delivered, old) + insert("archive", archived, old) +
			insert("outbox", tooYoung, young) + insert("outbox", undated, "NULL"))
		s.must(s.Stream().DeleteMsg(t.Context(), 1))
		s.Exec(insert("outbox", acceptedByNeighbour, old) + insert("outbox", storedByNeighbour, old))
		s.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_flush_lsn())`, s.Slot)
		s.Exec(insert("outbox", pending, old))

		created := time.Date(2020, 6, 1, 0, 0, 0, 0, time.UTC).UnixMicro()
		note := ledger.Entry{Key: stream.KeyOf(eventID(acceptedByNeighbour)), Kind: ledger.Accepted, Committed: created}
		receipt := ledger.Entry{
			Key: stream.KeyOf(eventID(storedByNeighbour)), Kind: ledger.Receipt, Sequence: 2, Committed: created,
			Content: ledger.ContentOf(s.Subject("a"), fmt.Append(nil, storedByNeighbour)),
		}
		chunk := ledger.Chunk{Stream: ledger.IDOf(s.Stream().CachedInfo().Created)}
		chunk.Add(note, created)
		chunk.Add(receipt, created)
		s.must(ledger.Ledger{Conn: s.Conn, Slot: "neighbour"}.Write(t.Context(), chunk))

		s.config.DryRun = true
		if result := s.prune(); result.Rows != 1 || s.text(`SELECT count(*) FROM outbox`) != fmt.Sprint(pending) {
			t.Errorf("a dry run has counted %d rows, want 1, or has deleted some", result.Rows)
		}
		s.config.DryRun = false
		s.prune()
		s.expectRows("outbox", earlier, tooYoung, undated, removed, archived, acceptedByNeighbour, storedByNeighbour,
			pending)
	})
}

// One transaction fills all tables, so their rows have the same places and the same xmin.
func TestEachTableIsPrunedByItsOwnRows(t *testing.T) {
	t.Parallel()
	eachWayToRead(t, func(t *testing.T, index func(string) string) {
		ddl := `CREATE TABLE zoneless (id uuid, topic text, payload jsonb, created_at timestamp);` + index("zoneless")
		for _, table := range []string{"first", "second", "unlisted", "unpublished"} {
			ddl += `CREATE TABLE ` + table + columns + `;` + index(table)
		}
		s := newScene(t, ddl, "first", "second", "unpublished", "zoneless", "unlisted")
		s.deliver(insert("first", 1, old) + insert("first", 2, young) + insert("first", 3, old) +
			insert("second", 4, young) + insert("second", 5, old) +
			insert("unpublished", 6, old) + insert("unlisted", 7, old) +
			insert("zoneless", 8, old)) // its commit is recent, so its created_at may be a local time
		s.Exec(`ALTER PUBLICATION ` + s.Publication + ` DROP TABLE unpublished`)
		s.config.Slot.Tables = s.config.Slot.Tables[:4]
		// The last table has an undelivered event with the id of a delivered one.
		s.Exec(`INSERT INTO zoneless VALUES ($1, 'a', '9', now() + interval '1 d')`, eventID(3))

		if _, err := s.pass(); err != nil {
			t.Logf("the pass reports: %v", err) // the unpublished table, unless a row is pending
		}
		s.expectRows("first", 2, 3)
		s.expectRows("second", 4)
		s.expectRows("unpublished", 6)
		s.expectRows("unlisted", 7)
		s.expectRows("zoneless", 8, 9)
	})
}

// Row 1 may go. After the comparison, a row that must stay comes to look like it in all but one respect.
func TestOnlyTheComparedVersionIsDeleted(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		meanwhile func(*scene)
		want      int
	}{
		"another xmin": {want: 4, meanwhile: func(s *scene) {
			s.Exec(`DELETE FROM outbox`)
			sandbox.WaitFor(s.t, harness.Limit, "the places are free", func() (bool, error) {
				s.Exec(`VACUUM (INDEX_CLEANUP ON) outbox`) // the new slot of another test can keep the rows for a while
				return s.text(`pg_relation_size('outbox')`) == "0", nil
			})
			s.Exec(insert("outbox", 4, old))
		}},
		"another file": {want: 2, meanwhile: func(s *scene) {
			s.Exec(`DELETE FROM outbox WHERE payload = '1'`)
			s.Exec(`CLUSTER outbox USING newest_first`)
		}},
		"another table": {want: 3, meanwhile: func(s *scene) {
			s.Exec(`ALTER TABLE outbox RENAME TO former; ALTER TABLE spare RENAME TO outbox`)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sandbox.LongExcept(t, "another xmin")
			s := newScene(t, `CREATE TABLE outbox`+columns+`; CREATE TABLE spare`+columns+`;
				CREATE INDEX newest_first ON outbox (created_at DESC)`, "outbox")
			s.deliver(insert("outbox", 1, old) + insert("outbox", 2, young) + insert("spare", 3, old))
			s.before("DELETE FROM", func() { c.meanwhile(s) })
			s.prune()
			s.expectRows("outbox", c.want)
			if s.text(`SELECT count(*) FROM outbox WHERE ctid = '(0,1)'`) != "1" {
				t.Error("no row has the place of the compared one")
			}
		})
	}
}

// The update of a delivered row commits while the deletion waits for that row.
func TestRowThatIsUpdatedDuringItsDeletionStays(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, `CREATE TABLE outbox`+columns, "outbox")
	s.deliver(insert("outbox", 1, old))
	s.pruneBeside(`UPDATE outbox SET payload = '2'`)
	s.expectRows("outbox", 2)
}

// One statement deletes 2000 rows. The rows around the end of the second must stay.
func TestRowsBehindAPieceAreJudgedByThemselves(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, `CREATE TABLE outbox`+columns, "outbox")
	s.deliver(`INSERT INTO outbox SELECT gen_random_uuid(), 'a', to_jsonb(n),
		CASE WHEN n IN (2001, 4002) THEN ` + young + ` ELSE ` + old + ` END FROM generate_series(1, 4003) n`)
	if result := s.prune(); result.Rows != 4001 {
		t.Errorf("the pass has counted %d rows", result.Rows)
	}
	s.expectRows("outbox", 2001, 4002)
}

// Without its note, a repair would take the pruned outbox for one whose application deletes the rows.
func TestNoRowIsDeletedBeforeThePruneIsNoted(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, `CREATE TABLE outbox`+columns, "outbox")
	// The ids descend, so the verdict on the highest sequence is not the last one.
	s.deliver(insert("outbox", 4, `now() - interval '2 h'`) + insert("outbox", 3, old) + insert("outbox", 2, old) +
		insert("outbox", 1, "now()"))
	s.Exec(`ALTER TABLE relay_state.slots ADD CONSTRAINT refusal CHECK (section <> 'pruned')`)
	if _, err := s.pass(); err == nil {
		t.Error("the pass has not reported the refusal")
	}
	s.expectRows("outbox", 1, 2, 3, 4)

	s.Exec(`ALTER TABLE relay_state.slots DROP CONSTRAINT refusal`)
	s.prune()
	s.expectRows("outbox", 1, 4)
	s.config.OlderThan = time.Hour // this pass deletes the row of an earlier sequence
	s.prune()
	s.expectRows("outbox", 1)
	if noted := s.text(`SELECT value ->> 'sequence' FROM relay_state.slots WHERE section = 'pruned'`); noted != "3" {
		t.Errorf("the note has sequence %q, want 3", noted)
	}
}

// JetStream has dropped an event as the duplicate of one that is gone. Its receipt looks good, and only the receipt of
// the first event, in a segment of another time, shows that the row was never stored (I10).
func TestUnreadEvidenceKeepsARow(t *testing.T) {
	t.Parallel()
	keepsNothing := func(c *jetstream.StreamConfig) {
		c.Retention = jetstream.InterestPolicy
		c.Duplicates = time.Hour
	}
	for name, ddl := range map[string]string{
		"row": `CREATE TABLE outbox` + columns + `;`,
		"partition": `CREATE TABLE outbox` + columns + byTime + `;` + partitionOf("outbox", "y2019", 2019) +
			partitionOf("outbox", "y2020", 2020),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sandbox.LongExcept(t, "row")
			s := newSceneWith(t, keepsNothing, ddl+indexes("outbox"), "outbox")
			s.deliver(insert("outbox", 1, `'2019-06-01'`))
			s.must(s.ledger().Write(t.Context(), make([]ledger.Chunk, 512)...)) // so many chunks fill a segment
			var view ledger.View
			s.must(s.ledger().Refresh(t.Context(), &view))
			if len(view.Index) != 1 {
				t.Fatalf("the ledger has %d segments, want one with the first receipt", len(view.Index))
			}
			s.deliver(`DELETE FROM outbox; INSERT INTO outbox VALUES ('` + eventID(1) + `', 'a', '2', ` + old + `)`)
			if stored := s.Stream().CachedInfo().State.LastSeq; stored != 1 {
				t.Fatalf("the stream has stored %d events, want only the first", stored)
			}

			s.config.Memo = &retention.Memo{}
			for range 2 { // the second pass has the memo of the first
				s.prune()
				s.expectRows("outbox", 2)
			}
		})
	}
}

// The slot has passed the row without a receipt, and the stream has removed a message. So only the slot's position can
// vouch for the row, and it does not count if the caller knows of a gap.
func TestUnrecordedGapKeepsARow(t *testing.T) {
	t.Parallel()
	keepsOne := func(c *jetstream.StreamConfig) {
		c.MaxMsgs = 1
		c.Discard = jetstream.DiscardOld
	}
	s := newSceneWith(t, keepsOne, `CREATE TABLE outbox`+columns, "outbox")
	// The command has begun a ledger, so the library makes the slot anew without one.
	s.MustDo("slot", "drop", "--force", "--drop-publication")
	s.Exec(`DROP SCHEMA relay_state CASCADE`)
	_, err := slot.Create(s.Context(), s.Conn.Config(), s.config.Slot, slot.CreateOptions{})
	s.must(err)
	s.Exec(insert("outbox", 1, "now()"))
	// A slot that moves without having decoded anything would look recreated.
	sandbox.WaitFor(t, harness.Limit, "the slot is free, and is read", func() (bool, error) {
		_, err := s.Conn.Exec(t.Context(), `SELECT FROM pg_logical_slot_get_binary_changes($1, NULL, NULL,
			'proto_version', '1', 'publication_names', $2)`, s.Slot, s.Publication)
		return err == nil, err
	})
	for range 2 {
		_, err := s.JS.Publish(t.Context(), s.Subject("a"), nil)
		s.must(err)
	}
	s.config.OlderThan = 0
	prune := func(gap string) retention.Result {
		s.config.Gap = gap
		// The slot confirms the WAL just before the pass asks for its position, so the row is not pending.
		s.before("coalesce(catalog_xmin, '0')", func() {
			s.Exec(`SELECT pg_logical_emit_message(true, '', '')`) // its commit flushes the WAL
			s.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_flush_lsn())`, s.Slot)
		})
		return s.prune()
	}
	prune("a reason")
	s.expectRows("outbox", 1)

	if result := prune(""); result.Rule != retention.RuleSlot {
		t.Errorf("without the gap the pass has ended with %+v", result)
	}
	s.expectRows("outbox")
}
