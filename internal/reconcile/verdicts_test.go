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

// The stream answers an event that is inserted again with the first one's sequence, so the message is older than its receipt.
func TestMessageExpiresByItsFirstAck(t *testing.T) {
	t.Parallel()
	c := &Comparison{nc: new(nats.Conn)}
	c.Observed.State = stream.State{Created: time.Unix(1, 0), FirstSeq: 2, LastSeq: 1}
	c.header.Streams = []ledger.History{{Stream: c.streamID(), FirstSeq: 2, LastSeq: 1, ExpiredBefore: 15}}
	for repair, want := range map[bool]Kind{false: Expired, true: Removed} { // a repair has stored a new message there
		first := proof{stream: c.streamID(), superseded: true, Entry: ledger.Entry{
			Kind: ledger.Removed, Sequence: 1, Committed: 10, Content: ledger.ContentOf("a", nil),
		}}
		second := proof{stream: first.stream, Entry: first.Entry}
		second.Kind, second.Committed, second.Repair = ledger.Receipt, 20, repair
		g := group{row: &Row{uuid: true}, proofs: []proof{first, second}}
		if g.mergeDuplicateAcks(); c.judge(g).Kind != want {
			t.Errorf("repair %t: kind %d, want %d", repair, c.judge(g).Kind, want)
		}
	}
}
