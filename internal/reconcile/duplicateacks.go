package reconcile

import "github.com/relay/relay/internal/ledger"

// mergeDuplicateAcks corrects the receipts that a leader wrote for a duplicate ack. Such an ack names the message of an
// earlier event with the same id, which may have been gone by then.
func (g group) mergeDuplicateAcks() {
	for i := 0; len(g.proofs) > 1 && i < len(g.proofs); i++ {
		p := &g.proofs[i]
		if p.from != fromLedger || p.Kind != ledger.Receipt || p.Repair { // a repair waits until the stream forgets the id
			continue
		}
		switch first, ambiguous := g.firstAck(p); {
		case first == nil:
		case ambiguous:
			p.Kind = ledger.Reused
		case g.sameEvent(first, p):
			p.Committed = first.Committed // max_age counts from the first
		default:
			if p.Kind = ledger.Reused; first.superseded {
				first.Kind = ledger.Receipt
			}
		}
	}
}

// firstAck returns the oldest other entry with the content of a receipt's sequence, nil if there is none. It is ambiguous if
// one transaction had several events with the id, and was replayed.
func (g group) firstAck(receipt *proof) (first *proof, ambiguous bool) {
	for i := range g.proofs {
		switch q := &g.proofs[i]; {
		case q.Kind != ledger.Removed || q.stream != receipt.stream || q.Sequence != receipt.Sequence || q.Content == ledger.Content{}:
		case first == nil || q.Committed < first.Committed:
			first, ambiguous = q, false
		case q.Committed == first.Committed && !g.sameEvent(first, q):
			ambiguous = true
		}
	}
	return first, ambiguous
}

// sameEvent compares the content of two acks. The replay of a single row can have a new subject template.
func (g group) sameEvent(p, q *proof) bool {
	return p.Content == q.Content || p.Content.Payload == q.Content.Payload && p.Committed == q.Committed && !g.shared
}
