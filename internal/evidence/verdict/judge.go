package verdict

import "slices"

// subject is a row with its evidence, sorted by what it says about this row.
type subject struct {
	*Row
	*Past
	all []Evidence

	// The method file fills in the rest. Each number names a piece of evidence: it is 1 + the index in all, so that 0
	// means none. Of several pieces it names the one with the highest sequence.
	own        [Kinds]int // the row's own evidence apart from messages, by what it says
	message    int        // the row's own message
	otherEvent int        // another event with the id that the stream still has
	ambiguous  bool       // an event with the id is gone, and was not shown to be the row's
	uncompared bool       // a piece needs a comparison of content, and has no Match yet
}

// Judge returns the verdict of the first rule that applies to a row. all is the evidence under the row's id.
//
// If decided is false, some evidence must first be compared with the row's content. The caller sets Match in each piece
// for which [TestFor] returns another test than ByID, and calls Judge again. Until then the verdict is Pending, which
// stands if the row has changed or is gone by that time.
func Judge(row *Row, all []Evidence, past *Past) (v Verdict, decided bool) {
	s := subject{Row: row, Past: past, all: all}
	for i := range all {
		s.file(i)
	}
	if s.uncompared {
		return Verdict{Kind: Pending, Rule: Changed, By: -1}, false
	}
	for i := range rules {
		if by, applies := rules[i].test(&s); applies {
			// A test returns 1 + the index of its evidence, or 0 for none, which makes By -1.
			return Verdict{Kind: rules[i].kind, Rule: Rule(i), By: by - 1}, true
		}
	}
	panic("the last rule applies to every row")
}

// file classifies the piece of evidence at an index, and notes the result in s. The piece is the row's own (s.message,
// s.own), is of another event with the id (s.otherEvent), has yet to be compared with the row (s.uncompared), or may be
// of either (s.ambiguous).
func (s *subject) file(i int) {
	e := &s.all[i]
	match := Same
	if s.testFor(e) != ByID {
		match = e.Match
	}
	switch {
	case e.Source == Replaced: // a later receipt stands for it
	case match == Uncompared:
		s.uncompared = true
	case !s.mayBeAboutRow(e): // a note for another row with the id leaves this one unknown
		s.keep(&s.own[Unknown], i)
	case match == Same && e.Source == Message:
		s.keep(&s.message, i)
	case match == Same:
		s.keep(&s.own[e.Says], i)
	case e.Doubted && s.Unconfirmed && s.Created <= e.Committed:
		// The application may have updated the row just after its event was stored, before the leader wrote the
		// receipt. The message is then not another event's, and the next comparison has the receipt.
	case match == Different && e.Says == Stored:
		s.keep(&s.otherEvent, i)
	default:
		s.ambiguous = true
	}
}

// keep makes best name the piece at index i, unless it names one whose sequence is at least as high.
func (s *subject) keep(best *int, i int) {
	if *best == 0 || s.all[*best-1].Sequence < s.all[i].Sequence {
		*best = i + 1
	}
}

func (s *subject) has(source Source, says Kind) bool {
	return slices.ContainsFunc(s.all, func(e Evidence) bool { return e.is(source, says) })
}

// holeAfter reports whether the event may have been stored after a sequence without a receipt, and have expired since.
func (s *subject) holeAfter(sequence uint64) bool { return s.Hole > sequence && s.Forgetful }
