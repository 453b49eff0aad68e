package verdict

import (
	"slices"
	"testing"
)

const (
	minute = 60 * 1_000_000
	hour   = 60 * minute
	noon   = 1000 * hour // when the row of a scene was written
)

// scene is what relay sees of one row. A scenario changes it, and names what relay must conclude.
type scene struct {
	Row
	Past
	evidence []Evidence
}

// ordinary returns a row with a numeric id and the payload 1, in a table whose ledger has been recording from the start.
func ordinary() *scene {
	return &scene{Row: Row{Created: noon, Stamp: 7, Table: Table{Baseline: true, Published: true}}}
}

func (s *scene) add(evidence ...Evidence) { s.evidence = append(s.evidence, evidence...) }

// openHole lets the message at a sequence expire without a receipt.
func (s *scene) openHole(sequence uint64) { s.Hole, s.Forgetful = sequence, true }

// receiptAt returns the receipt of the ordinary row's event, whose message has had this fate.
func receiptAt(sequence uint64, fate Kind) Evidence {
	return Evidence{Source: Receipt, Says: fate, Current: true, Sequence: sequence, Committed: noon + 1, Content: contentOf(1), Stamp: 7}
}

// messageAt returns the message of the ordinary row's event.
func messageAt(sequence uint64) Evidence {
	return Evidence{Source: Message, Says: Stored, Current: true, Sequence: sequence, Committed: noon + 1, Match: Same}
}

// backlogged returns the ordinary row's event, which the slot has yet to deliver.
func backlogged() Evidence { return Evidence{Source: Backlog, Says: Pending, Committed: noon + 1} }

// noteOf returns the ledger's note about the ordinary row.
func noteOf(kind Kind) Evidence { return Evidence{Source: Note, Says: kind, Committed: noon} }

// These return changed evidence, so that a scenario can describe a piece in one expression.

func (e Evidence) committedAt(t int64) Evidence { e.Committed = t; return e }
func (e Evidence) with(c Content) Evidence      { e.Content = c; return e }
func (e Evidence) stampedAs(s uint32) Evidence  { e.Stamp = s; return e }
func (e Evidence) inStream(id int64) Evidence   { e.Stream, e.Current = id, false; return e }
func (e Evidence) reading(m Match) Evidence     { e.Match = m; return e }
func (e Evidence) repeated() Evidence           { e.Repeated = true; return e }
func (e Evidence) unproved() Evidence           { e.Unproved = true; return e }
func (e Evidence) ofRepair() Evidence           { e.Repair = true; return e }
func (e Evidence) foreign() Evidence            { e.Foreign = true; return e }
func (e Evidence) doubted() Evidence            { e.Doubted = true; return e }
func (e Evidence) late() Evidence               { e.Late = true; return e }
func (e Evidence) asNote() Evidence             { e.Source = Note; return e }

// ofAnotherRow returns the receipt of an earlier row with the same id and another payload.
func (e Evidence) ofAnotherRow() Evidence {
	return e.committedAt(noon - hour).with(contentOf(2)).stampedAs(8)
}

// judge decides as a comparison does. For a message, the scenario says what reading it shows.
func (s *scene) judge() (v Verdict, decided bool) {
	Prepare(s.evidence, s.Shared)
	for i := range s.evidence {
		if e := &s.evidence[i]; e.Source == Receipt {
			e.Match = MatchChecksums(s.evidence, i, contentOf(1), TestFor(&s.Row, s.evidence, &s.Past, i))
		}
	}
	return Judge(&s.Row, s.evidence, &s.Past)
}

// scenario tells what has happened to a row, shows what relay sees of it, and names the rule that must decide.
type scenario struct {
	story string
	want  string
	sees  func(*scene)
}

// play judges each scenario with its evidence in every order, because a comparison sorts evidence only by sequence.
func play(t *testing.T, start func() *scene, scenarios []scenario) {
	t.Helper()
	for _, c := range scenarios {
		s := start()
		c.sees(s)
		for _, order := range permutations(s.evidence) {
			s.evidence = slices.Clone(order)
			if v, decided := s.judge(); !decided || v.Rule.Name() != c.want {
				t.Errorf("%s: %s (decided: %t), want %s, for %+v", c.story, v.Rule.Name(), decided, c.want, order)
			}
		}
	}
}

func permutations(evidence []Evidence) (all [][]Evidence) {
	if len(evidence) == 0 {
		return [][]Evidence{nil}
	}
	for _, rest := range permutations(evidence[1:]) {
		for i := range len(rest) + 1 {
			all = append(all, slices.Concat(rest[:i], evidence[:1], rest[i:]))
		}
	}
	return all
}
