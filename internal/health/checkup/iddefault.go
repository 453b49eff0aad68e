package checkup

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/text/sqlfix"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// orderedIDsFromBlocks is 256 MB. The index of a smaller table has so few pages that their images in the WAL hardly
// matter.
const orderedIDsFromBlocks = 256_000_000 / 8192

// checkIDDefault suggests time-ordered UUIDs for each large table whose id defaults to gen_random_uuid(). That is a
// hint and no warning, since random ids only cost WAL.
func checkIDDefault(ctx context.Context, conn *pgx.Conn, tables []rowset.Table) (l finding.List) {
	for _, t := range tables {
		random, err := drawsRandomIDs(ctx, conn, &t)
		if random {
			err = t.FindHeaps(ctx, conn) // for the size that Blocks returns
		}
		switch {
		case err != nil:
			l.Unknown("ordered_ids", "not checked: %s", slot.Explain(err))
		case random && t.Blocks() > orderedIDsFromBlocks:
			l.Add(finding.OK, "ordered_ids", "", orderIDsSQL(&t), "table %s draws random ids, so most inserts write a whole index page "+
				"to the WAL; its owner can switch to UUIDs of version 7, which show their time", t.Table)
		}
	}
	return l
}

// drawsRandomIDs reports whether the default of the table's id column is gen_random_uuid().
func drawsRandomIDs(ctx context.Context, conn *pgx.Conn, t *rowset.Table) (random bool, err error) {
	if !t.UUIDColumn() {
		return false, nil
	}
	// pgcrypto has a function of the same name, which is printed with its schema.
	err = conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_attrdef JOIN pg_attribute ON attrelid = adrelid AND attnum = adnum
		WHERE adrelid = $1::text::regclass AND attname = $2 AND pg_get_expr(adbin, adrelid) ~ '^([^(]+[.])?gen_random_uuid[(][)]$')`,
		t.Table.SQL(), t.Layout.Column(outbox.ColumnID)).Scan(&random)
	return random, err
}

// orderIDsSQL changes no row, but needs an exclusive lock for a moment.
func orderIDsSQL(t *rowset.Table) string {
	return sqlfix.Locking("ALTER TABLE " + t.Table.SQL() + " ALTER " + t.Column(outbox.ColumnID) +
		" SET DEFAULT " + outbox.OrderedIDDefault + ";")
}
