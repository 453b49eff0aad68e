package setup

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
)

// The settings whose changes need special treatment.
const (
	settingTables = "tables"
	settingStream = "stream"
	settingID     = "column " + outbox.ColumnID
)

// Change is a difference in one setting.
type Change struct{ Setting, From, To string }

// Changes are the differences between two set-ups.
type Changes []Change

// Diff compares the effects of two set-ups, so spelling, order and explicit defaults make no difference. Failover is
// left out: it does not affect messages.
func Diff(from, to Setup) (all Changes) {
	old := from.effect()
	next := to.effect()
	for _, setting := range slices.Sorted(maps.Keys(old)) {
		if old[setting] != next[setting] {
			all = append(all, Change{setting, old[setting], next[setting]})
		}
	}
	return all
}

// effect returns each setting that Diff compares, by name, with its default filled in and its lists sorted.
func (s Setup) effect() map[string]string {
	c, _ := s.Apply(servers.Config{}) // set-ups are validated where they are read
	set := func(texts []string) string { return strings.Join(slices.Sorted(slices.Values(texts)), ", ") }
	all := map[string]string{
		"publication": c.Slot.Publication, settingTables: set(names(c.Slot.Tables)), "headers": set(s.Headers),
		"subject": c.Subject.String(), settingStream: c.Stream, "fence": string(c.Fence), "id header": strconv.FormatBool(s.IDHeader),
	}
	for _, part := range outbox.Parts() {
		all["column "+part] = c.Slot.Layout.Column(part)
	}
	return all
}

// Unsafe returns the changes that lose or duplicate events: another stream splits them, other ids defeat deduplication.
func (cs Changes) Unsafe() Changes {
	return slices.DeleteFunc(slices.Clone(cs), func(c Change) bool { return c.Setting != settingStream && c.Setting != settingID })
}

func (cs Changes) String() string {
	texts := make([]string, len(cs))
	for i, c := range cs {
		texts[i] = fmt.Sprintf("%s %q instead of %q", c.Setting, c.To, c.From)
	}
	return strings.Join(texts, "; ")
}

// Changes returns what the given settings change of the stored ones. In a set-up that is not complete, an unspecified
// setting is unknown, so giving it is no change.
func (s Stored) Changes(given Setup) Changes {
	known := s.Setup
	if !s.Complete {
		known = known.Over(given)
	}
	return Diff(known, given.Over(known))
}

// Contradictions is Changes for a command that may work on some of the tables: given tables are no change if the stored
// ones include them all.
func (s Stored) Contradictions(given Setup) Changes {
	if tables, err := given.tables(); err == nil && Diff(s.Setup, s.With(tables)) == nil {
		given.Tables = nil
	}
	return s.Changes(given)
}
