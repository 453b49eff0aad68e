package workflow_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/health/checkup"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/text/human"
)

func TestSubscribersOfAllTablesAreNamed(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newShop(t)
	s.Exec(`CREATE PUBLICATION "Warehouse" FOR ALL TABLES`)
	const advice = "first create public.events, relay_state.slots and relay_state.ledger on each native subscriber of "
	s.Exec("CREATE PUBLICATION shop FOR ALL TABLES") // relay's own has no subscribers
	before := s.check(s.mapping, "state")
	s.do("setup"+s.mapping, 0, advice+`\"Warehouse\",`)
	for _, c := range []checkup.DoctorCheck{before, s.check(s.mapping, "state")} {
		if c.Level != finding.Warn || !strings.HasPrefix(c.Fix, advice+`"Warehouse",`) {
			t.Fatalf("%+v", c)
		}
	}
	for _, statement := range slices.DeleteFunc(human.Lines(before.Fix), func(line string) bool { return !human.IsSQL(line) }) {
		s.Exec(statement)
	}
	lacks(t, s.do("setup"+s.mapping, 0, ""), "native subscriber")
}
