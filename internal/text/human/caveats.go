package human

import "strings"

// These caveats stand beside advice that several packages print. Each names the harm that the advice can do, and the
// condition under which it is safe. relay cannot check those conditions.
const (
	// BesideJob is for a command that makes a slot serve a table.
	BesideJob = "not while a polling job or Debezium publishes the table, or events are sent twice " +
		"(docs/from-a-poller.md, from-debezium.md)"
	// LostStream is for a command that creates a missing stream.
	LostStream = "if the stream was lost, stop the relays first, or new events overtake the lost ones"
	// NewConsumer is for the advice to let a service create its JetStream consumer again.
	NewConsumer = "but if it has pruned ids whose messages the stream still has, it applies those events twice: " +
		"see relay explain consumer_missing"
	// OnlyUpdated is for the statement that inserts rows again with new ids.
	OnlyUpdated = "unless a row was only updated after its delivery, and would then take effect twice"
	// DropsSlot is for a finding whose fix is a repair that replaces an intact slot.
	DropsSlot = "a repair drops the slot, so pending events arrive only if their rows are still in the table"
	// AbandonsAll is for a relay accept that is printed for only one kind of event.
	AbandonsAll = "it abandons all unknown and earlier events"
)

// Commented adds a comment to the first line of a fix, which must be a command of relay. It follows any comment that
// the line has already.
func Commented(fix, comment string) string {
	lines := strings.Split(fix, "\n")
	separator := "  # "
	if _, earlier := cutComment(lines[0]); earlier != "" {
		separator = "; "
	}
	lines[0] += separator + comment
	return strings.Join(lines, "\n")
}
