package reconcile

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/ledger"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// The message can expire between the scan and the comparison of its content.
func TestRepairedMessageIsComparedByItsReceipt(t *testing.T) {
	t.Parallel()
	c := &Comparison{nc: new(nats.Conn), Unreadable: stream.ErrNoMessage, Tables: []Table{{baseline: true}}}
	c.Observed.State = stream.State{Created: time.Unix(1, 0), Messages: 1, FirstSeq: 1, LastSeq: 1}
	c.scanned.Add(ledger.Range{First: 1, Last: 1})
	for payload, want := range map[string]Kind{"sent": Stored, "other": Reused} {
		receipt := proof{stream: c.streamID(), Entry: ledger.Entry{Kind: ledger.Receipt, Sequence: 1, Committed: 10}}
		message := receipt
		receipt.Content = ledger.ContentOf("a", []byte("sent"))
		message.from, message.repaired, message.Committed = fromStream, true, 11
		g := group{row: &Row{uuid: true}, proofs: []proof{receipt, message}}
		if v, err := c.judgeContent(t.Context(), g, &outbox.Event{Subject: "a", Payload: []byte(payload)}); err != nil || v.Kind != want {
			t.Errorf("payload %q: kind %d, want %d: %v", payload, v.Kind, want, err)
		}
	}
}
