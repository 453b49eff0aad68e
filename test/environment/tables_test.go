package environment

import (
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/retention"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

func keepsYoungRows(n *fixture.ExistingOutbox) {
	before := n.Rows()
	if code, _, advice := n.Paste("relay outbox prune --older-than 30m"); code != 0 {
		n.Exec(regexp.MustCompile(`DO \$.*`).FindString(advice))
	}
	if n.Rows() != before {
		n.T.Error("young rows were deleted")
	}
}

// An existing table gets through every command with no other flags and statements than those that relay prints.
func TestOtherTables(t *testing.T) {
	t.Parallel()
	for _, o := range otherTables() {
		t.Run(o.Name, func(t *testing.T) {
			t.Parallel()
			sandbox.LongExcept(t, "EntityFramework")
			if o.Costly {
				sandbox.Full(t)
			}
			n := fixture.NewExistingOutbox(t, o)
			n.Write(0) // never sent, unless a move makes it an event
			setUp(n)
			n.Write(1)
			n.Exec(o.Then)
			n.Write(2)
			n.Deliver()
			expectEvents(n, 1, 2)
			harness.Says(t, "trace", n.Expect(0, "relay trace --relay=", n.ID(2)), o.WantSubject)
			keepsYoungRows(n)

			n.Exec(`SELECT pg_drop_replication_slot($1)`, n.Slot)
			n.Write(3)
			missing := n.Expect(3, "relay verify --since 10m")
			n.Expect(0, regexp.MustCompile(`relay repair.*# sends`).FindString(missing), "--yes")
			expectEvents(n, 1, 2, 3)
			prune(n)
		})
	}
}

// An empty table gives no evidence. If its first row halts relay, doctor's next line delivers it.
func TestOtherTables_FirstRowDisprovesLayout(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	all := otherTables()
	n := fixture.NewExistingOutbox(t, all[slices.IndexFunc(all, func(o fixture.OtherTable) bool { return o.Name == "EntityFramework" })])
	harness.Says(t, "doctor", n.Expect(3, "relay doctor --table OutboxMessages"), `'public."OutboxMessages"'?`)
	line := regexp.MustCompile(`relay setup.*`).FindString(n.Expect(1, "relay setup --table "+quote.Shell(n.TableName)))
	harness.Says(t, "the line", line, "not tested")
	harness.Says(t, "setup", n.Expect(1, line, "--column", "created_at=OccuredOnUtc"), "nearest: OccurredOnUtc")
	n.Expect(0, line)
	n.Write(1)
	harness.Says(t, "the halt", n.Expect(4, "relay run --listen="), "normal for the application", "try: relay doctor")
	n.Expect(0, n.Fixes(3, "relay doctor")[finding.RowsUnstorable])
	n.Deliver()
	expectEvents(n, 1)
}

func TestOtherTables_PartitionBounds(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{NoSlot: true, DDL: []string{`SET timezone = 'Asia/Tokyo';
		CREATE TABLE zoneless (created_at timestamp) PARTITION BY RANGE (created_at);
		CREATE TABLE january PARTITION OF zoneless FOR VALUES FROM ('2020-01-01') TO ('2020-02-01');
		CREATE TABLE epoch (created_at bigint) PARTITION BY RANGE (created_at);
		CREATE TABLE first PARTITION OF epoch FOR VALUES FROM (0) TO (1700000000000)`}})
	day := time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)
	until, err := retention.Ahead(t.Context(), w.Conn, outbox.Table{Schema: "public", Name: "zoneless"}, day)
	if err != nil || !until.Equal(day.AddDate(0, 1, 0)) {
		t.Errorf("the partitions end at %v, %v", until, err)
	}
	if made, _, err := retention.KeepAhead(t.Context(), w.Conn, outbox.Table{Schema: "public", Name: "epoch"}, day); err != nil || made != nil {
		t.Errorf("by a number: %q, %v", made, err)
	}
}
