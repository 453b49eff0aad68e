package checkup

import (
	"context"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/setup"
	"github.com/relay/relay/slot"
)

// slotIsElsewhere reports whether the slot belongs to another database of the cluster. state is nil if PostgreSQL could
// not be asked.
func slotIsElsewhere(state *slot.State) bool {
	return state != nil && state.Slot != nil && state.Slot.Type == "logical" && state.Slot.Database != state.Database
}

// askOwnSlots returns the slots of this database that have a stored set-up, and thus are a relay's. They only improve
// a fix, so a failure gives none.
func (a *answers) askOwnSlots(ctx context.Context) (names []string) {
	_ = a.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		slots, err := slot.List(ctx, conn)
		if err != nil {
			return err
		}
		for _, s := range slots {
			if s.Database != a.state.Database {
				continue
			}
			stored, err := setup.Load(ctx, conn, s.Name)
			if err != nil {
				return err
			}
			if stored.Found() {
				names = append(names, s.Name)
			}
		}
		return nil
	})
	return names
}

// judgeElsewhere makes the report for a slot of another database. It has no figures: those of the slot are another
// service's, and so are probably those of the stream, since the slot's stored set-up would have named this one's.
// ownSlots are the relays' slots in this database. It is pure.
func (q StatusQuery) judgeElsewhere(a *answers, ownSlots []string) *StatusReport {
	catalog := a.state.Findings(q.Slot)
	if len(ownSlots) > 0 { // the other findings would follow from the wrong name, and advise a second set-up
		catalog = nil
		catalog.Add(finding.Fail, slot.AboutSlot, finding.SlotWrongDatabase,
			"give the right name: --slot "+strings.Join(ownSlots, " or --slot "),
			"slot %q on %s belongs to database %q", q.Slot.Slot, a.state.Where, a.state.Slot.Database)
	}
	r := &StatusReport{}
	q.conclude(r, diagnosis.Facts{Catalog: catalog, StreamErr: a.dialErr}.Faults(), "")
	return r
}
