package balance

import (
	"reflect"
	"testing"

	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/stream"
)

func TestReissuableIDs(t *testing.T) {
	t.Parallel()
	seen, unseen := rolledBackIDs{lowest: 31, highest: 40}, rolledBackIDs{unseen: 10, before: stream.KeyOf("30")}
	for name, c := range map[string]struct {
		serial
		lost rolledBackIDs
		rows unsentIDs
		want *idRange // nil: none can be issued again
	}{
		"the sequence is past them":      {serial{last: 40}, seen, unsentIDs{}, nil},
		"it is not":                      {serial{last: 39}, seen, unsentIDs{}, &idRange{40, 40}},
		"it cannot be read":              {serial{}, seen, unsentIDs{}, &idRange{0, 40}},
		"a row shows that it is past":    {serial{}, seen, unsentIDs{highest: 41}, nil},
		"sessions cache ids":             {serial{last: 99, cached: true}, seen, unsentIDs{highest: 70}, &idRange{0, 40}},
		"it has issued some again":       {serial{last: 99}, seen, unsentIDs{reused: []string{"7", "35", "33"}}, &idRange{33, 40}},
		"it has issued the first again":  {serial{last: 99}, seen, unsentIDs{reused: []string{"31"}}, &idRange{31, 40}},
		"it has issued the last again":   {serial{last: 99}, seen, unsentIDs{reused: []string{"40"}}, &idRange{40, 40}},
		"their messages are gone":        {serial{last: 60}, unseen, unsentIDs{}, &idRange{61, 1161}},
		"and it has run past them":       {serial{last: 9000}, unseen, unsentIDs{afterFork: 61}, &idRange{61, 1161}},
		"and it was advanced in time":    {serial{last: 9000}, unseen, unsentIDs{afterFork: 8000}, nil},
		"but not by a backlog":           {serial{last: 9000}, rolledBackIDs{unseen: 10, before: unseen.before, between: 7970}, unsentIDs{afterFork: 8000}, &idRange{8000, 9100}},
		"and nothing shows where it is":  {serial{}, unseen, unsentIDs{}, &idRange{}},
		"and nothing shows where it was": {serial{last: 9000}, rolledBackIDs{unseen: 1}, unsentIDs{}, &idRange{9001, 10011}},
	} {
		if got, possible := reissuable(c.serial, c.lost, c.rows); possible != (c.want != nil) || possible && got != *c.want {
			t.Errorf("%s: %v, %t, want %v", name, got, possible, c.want)
		}
	}
}

// The operator's statement inserts the rows with a reused id again. It must not take a delivered row with that id.
func TestIDsOfUnsentRows(t *testing.T) {
	t.Parallel()
	var got unsentIDs
	got.add(reconcile.Verdict{Kind: verdict.Missing}, "3", true)
	got.add(reconcile.Verdict{Kind: verdict.Reused}, "9", true)
	got.add(reconcile.Verdict{Kind: verdict.Reused, Shared: true}, "8", true)
	var afterFork verdict.Rule
	for !afterFork.AfterFork() {
		afterFork++
	}
	for _, id := range []string{"6", "5", "no number", "7"} {
		got.add(reconcile.Verdict{Kind: verdict.Missing, Rule: afterFork}, id, true)
	}
	if want := (unsentIDs{reused: []string{"9"}, highest: 9, afterFork: 5}); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
