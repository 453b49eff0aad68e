package verdict

// Whereabouts is what is known about the sequence of a receipt.
type Whereabouts struct {
	Lost      bool // the ledger notes that the sequence was purged, or that the broker was rolled back to before it
	Unseen    bool // the stream was not inspected at all
	BeyondEnd bool // the stream's last sequence is lower
	Unread    bool // the sequence is between the stream's first and last message, and was not read
	// Undecidable means that the message was last seen in a deleted stream that removed messages from anywhere.
	Undecidable bool
	Explained   bool // the stream's limits explain why the message is gone
	Doubtful    bool // they may: the stream was not observed when the message went
}

// Fate tells what became of a receipt's message, supposing that it was not read. It is Removed if the stream is known
// to have lost its sequence, and Stored if nothing shows that it is gone. Otherwise, unless it is Undecidable and so
// Unknown, it is Expired if the stream's limits explain its absence, Unknown if they only may, and Removed if not.
func (w Whereabouts) Fate() Kind {
	switch {
	case w.Lost, w.BeyondEnd:
		return Removed
	case w.Unseen, w.Unread:
		return Stored
	case w.Undecidable:
		return Unknown
	case w.Explained:
		return Expired
	case w.Doubtful:
		return Unknown
	}
	return Removed
}
