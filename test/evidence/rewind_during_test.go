package evidence

import (
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/stream"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// A message without a receipt is read a second time, for its content. If its sequence has another event by then, that
// event's content says nothing about the row's id.
func TestRewindDuringVerifyIsNoReusedID(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{})
	s.Deliver(3, fixture.NoAudit)
	s.Stop()
	s.Exec(`DELETE FROM relay_state.ledger WHERE last_seq > 0`)
	s.RewindAtRead(2)

	code, stdout, stderr := s.Do("verify")
	if code != 1 {
		t.Fatalf("verify: exit %d, want 1\n%s%s", code, stdout, stderr)
	}
	harness.Says(t, "verify", stderr, "has gone back")
	s.Expect(3, fixture.Reply{"missing": 3, "id_reused": 0}, "verify")
}

// A receipt with another row's stamp and without checksums is compared through its message. After a rewind that sequence
// has another id, which neither fails the comparison nor stands in for the receipt's event, although it has the row's
// content.
func TestRewindLeavesReceiptWithoutItsContent(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	f := harness.StartRestorableNATS(t)
	s := fixture.SceneOf(t, f.World)
	s.Exec(`ALTER TABLE outbox DROP CONSTRAINT outbox_pkey`) // so the id alone does not tie the receipt to the row
	f.Keep()
	s.Deliver(1, fixture.NoAudit)
	s.Stop()
	s.Exec(`DELETE FROM relay_state.ledger WHERE last_seq > 0`)
	chunk := ledger.Chunk{Stream: ledger.IDOf(s.Stream().CachedInfo().Created), Range: ledger.Range{First: 1, Last: 1}, Acked: true}
	chunk.Add(ledger.Entry{Kind: ledger.Receipt, Key: stream.KeyOf(fixture.EventID(1)), Sequence: 1, Stamp: 1}, 0)
	s.Must(ledger.Ledger{Conn: s.Conn, Slot: s.Slot}.Write(t.Context(), chunk))
	f.Forget()
	_, err := s.JS.Publish(t.Context(), s.Subject("a"), []byte("1"), jetstream.WithMsgID("other"))
	s.Must(err)
	s.Expect(3, fixture.Reply{"unknown": 1, "id_reused": 0}, "verify")
}
