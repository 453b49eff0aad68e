package checkup

import (
	"slices"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/outbox"
)

const aboutRepairOrder = "repair_order"

// judgeRepairOrder tells beforehand how far a repair will keep the order of the events that it sends: exactly with
// track_commit_timestamp, else for each aggregate if the tables have a column sequence, else approximately.
func judgeRepairOrder(tables []rowset.Table, commitTimestamps bool) (l finding.List) {
	const advice = "track_commit_timestamp = on makes it exact (on every node, with a restart)"
	unnumbered := func(t rowset.Table) bool { return t.Catalog.Column(t.Layout.Column(outbox.ColumnSequence)) == nil }
	switch {
	case commitTimestamps:
		l.OK(aboutRepairOrder, "exact: track_commit_timestamp is on; the standbys need it, too")
	case slices.ContainsFunc(tables, unnumbered):
		l.OK(aboutRepairOrder, "approximate; %s, and a column sequence does within each aggregate", advice)
	default:
		l.OK(aboutRepairOrder, "per aggregate where the column sequence is filled, else approximate; %s", advice)
	}
	return l
}
