package checkup

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/slot"
)

// checkWaitingRows returns a failure if a table that --table matches has rows, and is not published yet. It asks
// nothing unless there is an unpublished table, and reads at most one row of each.
func (s *inspection) checkWaitingRows(ctx context.Context) (l finding.List) {
	waiting := s.state.Waiting(s.Slot)
	if len(waiting) == 0 || s.state.InRecovery {
		return nil
	}
	only := s.Slot // the configuration with only the tables that have rows, for the fix
	only.Tables = nil
	var texts []string
	err := s.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		for _, table := range waiting {
			query, text := rowsQuery(table)
			switch has, err := askOne(ctx, conn, "SET LOCAL lock_timeout = '1s'; "+query); {
			case err != nil:
				l.Unknown("tables", "table %s was not checked for rows: %s", table.Name, slot.Explain(err))
				if conn.IsClosed() {
					return nil
				}
			case has == "t":
				only.Tables = append(only.Tables, table.Name)
				texts = append(texts, text)
			}
		}
		return nil
	})
	if err != nil {
		l.Unknown("tables", "the unpublished tables were not checked for rows: %s", err)
	}
	if len(texts) > 0 {
		l.Add(finding.Fail, "tables", finding.TableWaits, waitingRowsFix(only),
			"publication %q lacks tables that --table matches, so their events are not delivered: %s", s.Slot.Publication, strings.Join(texts, "; "))
	}
	return l
}

// rowsQuery returns the query whether a table has a row, and the words for a yes. A new tenant's table often lacks the
// role's privileges, but its size needs none.
func rowsQuery(t slot.Table) (query, yes string) {
	if seesAllRows(&t) {
		return "SELECT EXISTS (SELECT FROM " + t.Name.SQL() + ")", t.Name.String() + " has rows"
	}
	return fmt.Sprintf(`WITH RECURSIVE tree (relid) AS (SELECT %d::oid UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = relid)
		SELECT EXISTS (SELECT FROM tree WHERE pg_relation_size(relid) > 0)`, t.OID),
		t.Name.String() + ", whose rows this role cannot see, has been written to"
}

// waitingRowsFix returns the commands that publish the tables of only, and then send or abandon their existing rows.
// Each command names these tables. Otherwise repair and accept would also cover the pre-existing rows of all other
// tables, and slot create would add the tables that the operator has released from the slot.
func waitingRowsFix(only slot.Config) string {
	var tables []human.Flag
	for _, t := range only.Tables {
		tables = append(tables, human.Flag{Name: "table", Value: t.String()})
	}
	command := func(name string) string { return human.Complete(only.Command(name), tables) } // Command omits the default table
	return human.Commented(command("relay slot create"), human.BesideJob) + "\n" +
		command("relay repair") + " --where true --dry-run  # without --dry-run it sends the rows that exist by then, " +
		"which can take effect twice if a polling job has sent them\n" +
		"or, to abandon those rows instead of sending them:\n" + command("relay accept")
}

// withWaitingRows adds the result of checkWaitingRows to the catalog's findings. Its failure replaces their warning.
func withWaitingRows(catalog, rows finding.List) finding.List {
	if rows.Worst() == finding.Fail {
		catalog = slices.DeleteFunc(catalog, func(f finding.Finding) bool { return f.Code == finding.TableWaits })
	}
	return append(catalog, rows...)
}
