// Package inboxrow has the conventions of the inbox's rows that their writer, package inbox, shares with relay's
// commands.
//
// # Tests
//
// Most of its tests are in other packages (RELAY_TEST_RUN=long adds the slow ones):
//
//	go test ./inbox ./test/commands
package inboxrow

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/relay/relay/outbox"
)

// NoteMark begins the reason of a note: a row of inbox_dead for an event that is being handled and may end its process.
// The mark is in the reason because every version replaces the reason when it turns a note into a dead letter.
const NoteMark = "[in work] "

// IsNote is the SQL condition for a note, in a row of inbox_dead named d. Earlier versions wrote no mark, but they set
// an event aside only at the third end of a process.
const IsNote = `(starts_with(d.reason, '` + NoteMark + `')
	OR d.reason ~ '^an event that cannot be handled: the process has ended while it was handled, [12] times$')`

// Unnamed is the event_id of a message that has no id, or one that PostgreSQL cannot store.
func Unnamed(stream string, sequence uint64) string {
	return fmt.Sprintf("%s message %d", stream, sequence)
}

// Qualified is the event_id of an event whose id another source has used first.
func Qualified(id string, origin outbox.Origin) string { return id + " from " + Source(origin) }

// Reissued is the event_id of an event whose serial id its own source has used before. The hash of its content tells the
// events of several resets apart, and unlike a position it stays the same if the row is sent again.
func Reissued(id string, origin outbox.Origin, content uint64) string {
	return fmt.Sprintf("%s %016x", Qualified(id, origin), content)
}

// IsSerial reports whether an id has only digits. One source repeats such an id by accident, when its sequence begins
// again. It repeats other ids on purpose, so that consumers skip the event.
func IsSerial(id string) bool { return id != "" && strings.Trim(id, "0123456789") == "" }

// Source names the slot that an event comes from, whether a relay or a repair has sent it.
func Source(origin outbox.Origin) string {
	return strings.TrimSuffix(origin.Slot, outbox.RepairSuffix) + "@" + origin.System
}

// MayCollide reports whether two sources can issue this id by accident, which they cannot with a UUID.
func MayCollide(id string) bool {
	return len(id) != len("00000000-0000-0000-0000-000000000000") || strings.Count(id, "-") != 4 ||
		strings.Trim(id, "-0123456789abcdefABCDEF") != ""
}

// Text replaces the bytes that PostgreSQL refuses in a text.
func Text(s string) string {
	return strings.ReplaceAll(strings.ToValidUTF8(s, "\uFFFD"), "\x00", "\uFFFD")
}

// Headers returns the value of the column headers. It is text because pgx cannot encode a map in the modes that work
// behind a connection pooler.
func Headers(header map[string][]string) string {
	all := map[string][]string{}
	for name, values := range header {
		for _, v := range values {
			all[Text(name)] = append(all[Text(name)], Text(v))
		}
	}
	text, _ := json.Marshal(all) // a map of strings has no error
	return string(text)
}
