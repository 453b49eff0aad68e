package environment

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

func setUp(n *fixture.ExistingOutbox) {
	fixes := n.Fixes(3, "relay doctor --table "+quote.Shell(n.TableName))
	if other := fixes[finding.RowsMove]; strings.HasPrefix(other, "relay ") {
		fixes = n.Fixes(3, other)
	}
	if _, found := fixes[finding.Code(n.Warns)]; !found {
		n.T.Errorf("doctor does not report %s: %q", n.Warns, fixes)
	}
	if n.Refused != "" {
		harness.Says(n.T, "setup", n.Expect(1, fixes[finding.SlotMissing]), n.Refused)
		n.Exec(fixes[finding.ColumnType])
		n.Values = n.After
	}
	harness.Says(n.T, "setup", n.Expect(0, fixes[finding.SlotMissing]), n.Warns, "next: relay run")
	fixes = n.Fixes(0, "relay doctor")
	if _, hidden := fixes[finding.RowSecurity]; hidden {
		harness.Says(n.T, "status", n.Expect(3, "relay status --json --relay="), "BYPASSRLS")
	}
	n.Exec("RESET ROLE")
	bypass, _, _ := strings.Cut(fixes[finding.RowSecurity], "\n") // the first of two ways
	n.Exec(bypass)
	n.Exec("SET ROLE " + n.Role)
	n.Exec(fixes[finding.TableUnchecked])
	config := n.Stream().CachedInfo().Config
	config.Duplicates = 100 * time.Millisecond // the least age for retention
	if _, err := n.JS.UpdateStream(n.T.Context(), config); err != nil {
		n.T.Fatal(err)
	}
}

func prune(n *fixture.ExistingOutbox) {
	want := max(0, n.Rows()-3) + n.Pinned // the row from before the slot stays, if the program has left it
	if n.Kept {
		want = n.Rows()
	}
	sandbox.WaitFor(n.T, harness.Limit, "delivered rows are deleted", func() (bool, error) {
		n.Expect(0, "relay outbox prune --older-than 100ms")
		return n.Rows() == want, nil
	})
}

func expectEvents(n *fixture.ExistingOutbox, numbers ...int) {
	n.T.Helper()
	all := n.Messages()
	same := slices.EqualFunc(all, numbers, func(m harness.Message, i int) bool {
		headers := map[string]string{}
		for name, values := range m.Header {
			if !strings.HasPrefix(name, "Nats-") && !strings.HasPrefix(name, "Relay-") {
				headers[name] = strings.Join(values, "|")
			}
		}
		return m.ID == n.ID(i) && m.Subject == n.WantSubject && m.Body == fmt.Sprintf(`{"n": %d}`, i) && maps.Equal(headers, n.WantHeaders)
	})
	if !same {
		n.T.Fatalf("want events %v, the stream has %+v", numbers, all)
	}
}
