package audit

import (
	"testing"

	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/rowset"
)

// The last step of a sweep in slices compares no row. A clean result would store a horizon, and an automatic repair
// would then pass over the faulty rows of the first slice.
func TestFaultOfAnEarlySliceOutlastsTheCleanOnes(t *testing.T) {
	for _, first := range []diagnosis.Summary{{Missing: 1}, {Unknown: 1}} {
		var a Auditor
		a.position.Sweep = &Progress{}
		a.position.Sweep.count(&sliced{}, &first)
		a.position.Sweep.count(&sliced{}, &diagnosis.Summary{})
		got := a.endOfSlices(&facts{}).summary(faults{})
		if got.VerifiedAt != nil || got.Missing != first.Missing || got.Unknown != first.Unknown {
			t.Errorf("a slice has found %+v, and the sweep %+v", first, got)
		}
	}
}

// Slices never see all rows together, which each of these cases needs.
func TestWhenSlicesDoNotSuffice(t *testing.T) {
	for name, change := range map[string]func(*Auditor, *facts){
		"":                            func(*Auditor, *facts) {},
		"the ledger has yet to begin": func(_ *Auditor, f *facts) { f.header.UnrecordedThrough = 1 },
		"it has a hole":               func(a *Auditor, _ *facts) { a.snapshotDue = true },
		"an event is parked":          func(_ *Auditor, f *facts) { f.parked = true },
		"a row may depend on a loss":  func(_ *Auditor, f *facts) { f.header.Unrepaired = true },
		"a segment has no times":      func(_ *Auditor, f *facts) { f.view.Index = ledger.Index{{}, {Undated: true}} },
		"the last table has no index": func(_ *Auditor, f *facts) { f.tables[1].indexed = false },
	} {
		large := table{Table: rowset.Table{Heaps: []rowset.Heap{{Blocks: rowset.SmallBlocks}}}, indexed: true}
		now := &facts{hasLedger: true, view: &ledger.View{}, tables: []table{large, large}}
		var a Auditor
		change(&a, now)
		if got := a.slicesSuffice(now); got != (name == "") {
			t.Errorf("%q: slices suffice: %t", name, got)
		}
	}
}
