package test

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
	"github.com/relay/relay/test/harness"
)

func (n *existingOutbox) keepsYoungRows() {
	before := n.rows()
	if code, _, advice := n.paste("relay outbox prune --older-than 30m"); code != 0 {
		n.Exec(regexp.MustCompile(`DO \$.*`).FindString(advice))
	}
	if n.rows() != before {
		n.t.Error("young rows were deleted")
	}
}

// An existing table gets through every command with no other flags and statements than those that relay prints.
func TestOtherTables(t *testing.T) {
	t.Parallel()
	for _, o := range otherTables() {
		t.Run(o.name, func(t *testing.T) {
			t.Parallel()
			sandbox.LongExcept(t, "EntityFramework")
			sandbox.FullExcept(t, "EntityFramework", "Debezium", "partitioned by state", "row level security")
			n := newExistingOutbox(t, o)
			n.write(0) // never sent, unless a move makes it an event
			n.setUp()
			n.write(1)
			n.Exec(o.then)
			n.write(2)
			n.deliver()
			n.expectEvents(1, 2)
			says(t, "trace", n.expect(0, "relay trace --relay=", n.id(2)), o.subject)
			n.keepsYoungRows()

			n.Exec(`SELECT pg_drop_replication_slot($1)`, n.Slot)
			n.write(3)
			missing := n.expect(3, "relay verify --since 10m")
			n.expect(0, regexp.MustCompile(`relay repair.*# sends`).FindString(missing), "--yes")
			n.expectEvents(1, 2, 3)
			n.prune()
		})
	}
}

// An empty table gives no evidence. If its first row halts relay, doctor's next line delivers it.
func TestOtherTables_FirstRowDisprovesLayout(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	all := otherTables()
	n := newExistingOutbox(t, all[slices.IndexFunc(all, func(o otherTable) bool { return o.name == "EntityFramework" })])
	says(t, "doctor", n.expect(3, "relay doctor --table OutboxMessages"), `'public."OutboxMessages"'?`)
	line := regexp.MustCompile(`relay setup.*`).FindString(n.expect(1, "relay setup --table "+quote.Shell(n.table)))
	says(t, "the line", line, "not tested")
	says(t, "setup", n.expect(1, line, "--column", "created_at=OccuredOnUtc"), "nearest: OccurredOnUtc")
	n.expect(0, line)
	n.write(1)
	says(t, "the halt", n.expect(4, "relay run --listen="), "normal for the application", "try: relay doctor")
	n.expect(0, n.fixes(3, "relay doctor")[finding.RowsUnstorable])
	n.deliver()
	n.expectEvents(1)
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
