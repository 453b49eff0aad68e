package outbox

import (
	"bytes"
	"fmt"
	"math/bits"
	"os"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
)

func TestOrderedIDs(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, major := range sandbox.Majors(t) {
		t.Run(fmt.Sprint(major), func(t *testing.T) {
			t.Parallel()
			pg, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{Major: major})
			sandbox.Require(t, err)
			t.Cleanup(func() { _ = pg.Close() })
			conn, err := pgx.Connect(t.Context(), sandbox.DatabaseOn(t, pg))
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = conn.Close(t.Context()) }()
			// The primary key refuses a duplicate.
			exec(t, conn, mustDDL(t, DDLOptions{OrderedIDs: true}),
				`INSERT INTO outbox (topic, payload, sequence) SELECT 'a', '{}', i FROM generate_series(1, 20000) i`)
			rows, _ := conn.Query(t.Context(), `SELECT id::text, created_at FROM outbox ORDER BY sequence`)
			events, err := pgx.CollectRows(rows, pgx.RowToStructByPos[stampedID])
			if err != nil {
				t.Fatal(err)
			}
			checkOrderedIDs(t, events)

			var spelling string
			err = conn.QueryRow(t.Context(), `SELECT column_default FROM information_schema.columns
				WHERE table_name = 'outbox' AND column_name = 'id'`).Scan(&spelling)
			page, readErr := os.ReadFile("../docs/development.md")
			if err != nil || readErr != nil || !bytes.Contains(page, []byte("\n"+spelling+"\n")) {
				t.Errorf("development.md lacks PostgreSQL's spelling %s: %v, %v", spelling, err, readErr)
			}
		})
	}
}

type stampedID struct {
	ID        string
	CreatedAt time.Time
}

// checkOrderedIDs takes the rows in the order of their insertion.
func checkOrderedIDs(t *testing.T, events []stampedID) {
	t.Helper()
	var seenSet, seenClear uuid.UUID
	for i, e := range events {
		id := uuid.MustParse(e.ID)
		if id.Version() != 7 || id.Variant() != uuid.RFC4122 {
			t.Fatalf("%s is no UUID of version 7", id)
		}
		for j := range id {
			seenSet[j], seenClear[j] = seenSet[j]|id[j], seenClear[j]|^id[j]
		}
		if i == 0 {
			continue
		}
		// The id is drawn between the created_at of the previous row and its own.
		before, at := events[i-1], time.Unix(id.Time().UnixTime())
		if at.Before(before.CreatedAt.Add(-time.Millisecond)) || at.After(e.CreatedAt.Add(time.Millisecond)) {
			t.Fatalf("%s has the time %s, and was drawn between %s and %s", id, at, before.CreatedAt, e.CreatedAt)
		}
		if previous := uuid.MustParse(before.ID); bytes.Compare(id[:6], previous[:6]) < 0 {
			t.Fatalf("%s follows %s", id, previous)
		}
	}
	random := 0
	for j := 6; j < len(seenSet); j++ {
		random += bits.OnesCount8(seenSet[j] & seenClear[j])
	}
	if random != 74 {
		t.Errorf("%d bits after the time vary, want all 74 that are neither version nor variant", random)
	}
}
