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
		switch first := g.firstAck(p); {
		case first == nil:
		case first.Content.Payload != p.Content.Payload,
			first.Content.Subject != p.Content.Subject && first.Committed != p.Committed: // a replay can have a new template
			if p.Kind = ledger.Reused; first.superseded {
				first.Kind = ledger.Receipt
			}
		default:
			p.Committed = first.Committed // max_age counts from the first
		}
	}
}

// firstAck returns the oldest other entry that has the content of a receipt's sequence, nil if there is none.
func (g group) firstAck(receipt *proof) (first *proof) {
	for i := range g.proofs {
		q := &g.proofs[i]
		if q.Kind == ledger.Removed && q.stream == receipt.stream && q.Sequence == receipt.Sequence && q.Content != (ledger.Content{}) &&
			(first == nil || q.Committed < first.Committed) {
			first = q
		}
	}
	return first
}
