package history

// Pruning tells whether retention explains that one of the slot's messages has no row. Add all messages, in any order,
// before asking.
//
// Retention deletes the oldest rows first, so the messages whose rows it has deleted are at the start of the stream. A
// message without a row that follows one with a row needs another explanation, such as a rollback.
type Pruning struct {
	first, firstWithRow uint64 // the lowest sequence of any message, and of one that has a row; 0 if there is none
	oldestRow           int64  // the earliest created_at of those rows
	longest             int64  // their longest time from created_at to the commit, in microseconds; at most ClockSkew
}

// Add notes a message: how early it is in the stream and, if it has a row, how old that is and how long it took to
// commit.
func (p *Pruning) Add(m Message) {
	lowest(&p.first, m.Sequence)
	if m.HasRow {
		lowest(&p.firstWithRow, m.Sequence)
	}
	if m.Created != 0 {
		lowest(&p.oldestRow, m.Created)
		p.longest = max(p.longest, min(m.Committed-m.Created, ClockSkew.Microseconds()))
	}
}

// AmongRows reports whether an earlier message still has its row.
func (p *Pruning) AmongRows(sequence uint64) bool {
	return p.firstWithRow != 0 && sequence > p.firstWithRow
}

// Explains reports whether retention can have deleted the row of a message. It can if no earlier message has a row.
//
// It can also be so a little further on, because retention goes by created_at and the stream by commit. A row that was
// created at 99 and committed at 103 follows one that was created at 100 and committed at 102, and is deleted first. So
// once retention has begun, a commit shortly after the oldest row's created_at is explained, too.
func (p *Pruning) Explains(sequence uint64, committed int64) bool {
	hasBegun := p.first < p.firstWithRow // the first message has lost its row
	return !p.AmongRows(sequence) || hasBegun && committed <= p.oldestRow+2*p.longest
}
