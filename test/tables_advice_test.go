package test

import (
	"regexp"
	"testing"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
)

var setupLine = regexp.MustCompile(`relay setup.*`)

// Nothing tells the format of a text column in an empty table. Once it has headers, doctor's line sends them.
func TestOtherTables_UnsentHeaders(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	n := newNewcomer(t, otherTable{
		ddl:    `(messageid text PRIMARY KEY, topic text NOT NULL, headerbag text, body text)`,
		values: `$id, 'a', '{"tenant": "x"}', $body`, subject: "outbox.a", headers: map[string]string{"tenant": "x"},
	})
	fixes := n.fixes(3, "relay doctor")
	says(t, "doctor", fixes[finding.ColumnUnsent], "--column headers=headerbag")
	says(t, "setup", n.expect(0, fixes[finding.SlotMissing]), "column_unsent")
	n.write(1)
	n.expect(0, setupLine.FindString(n.fixes(0, "relay doctor")[finding.ColumnUnsent]))
	n.deliver()
	n.expectEvents(1)
	if fix, warned := n.fixes(0, "relay doctor")[finding.ColumnUnsent]; warned {
		t.Errorf("all is sent, but doctor advises: %s", fix)
	}
}

func TestOtherTables_NoLineWithoutPayload(t *testing.T) {
	t.Parallel()
	n := newNewcomer(t, otherTable{ddl: `(id uuid PRIMARY KEY, topic text NOT NULL, amount int)`})
	if text := n.expect(3, "relay doctor"); regexp.MustCompile(`(?m)^\s*relay setup`).MatchString(text) {
		t.Errorf("setup would refuse the table:\n%s", text)
	}
	says(t, "doctor", n.fixes(3, "relay doctor")[finding.SlotMissing], "--column payload=NAME")
}

func TestOtherTables_DefaultTopic(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	n := newNewcomer(t, otherTable{
		ddl:    `(id varchar(36) PRIMARY KEY, invocation text, topic varchar(250) NOT NULL DEFAULT '*')`,
		values: `$id, $body`, subject: "outbox.outbox", headers: map[string]string{"Type": "*"},
	})
	n.setUp()
	n.write(1)
	n.deliver()
	n.expectEvents(1)
}
