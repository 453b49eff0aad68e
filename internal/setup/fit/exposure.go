package fit

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/postgres/exposure"
	"github.com/relay/relay/slot"
)

// AboutExposure is the subject of the findings of [CheckExposure].
const AboutExposure = "table_access"

// CheckExposure warns if strangers can read, forge or remove the events of a table, which may be nil.
func CheckExposure(ctx context.Context, conn *pgx.Conn, t *slot.Table) (l finding.List, err error) {
	if !t.HoldsRows() {
		return nil, nil
	}
	e, err := exposure.OfOID(ctx, conn, t.OID)
	if err != nil || !e.Found() {
		return nil, err
	}
	// A trigger runs with the privileges of whoever writes, so the REVOKE would fail the writes of those roles.
	fix := e.Revoke("the application and relay") +
		"; a trigger that inserts events for these roles needs SECURITY DEFINER"
	l.Add(finding.Warn, AboutExposure, finding.TableExposed, fix, "%s events in %s", e.WhoCan(), t.Name)
	return l, nil
}
