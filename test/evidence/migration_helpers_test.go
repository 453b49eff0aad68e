package evidence

import (
	"slices"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
)

// lockMajors returns the oldest and the newest major of this run. From 16 on, an inspection of the slot locks plain tables, too.
func lockMajors(t *testing.T) []int {
	t.Helper()
	all := sandbox.Majors(t)
	oldest, newest := slices.Min(all), slices.Max(all)
	return slices.DeleteFunc(all, func(major int) bool { return major != oldest && major != newest })
}

// unpublished commits what write inserts in a transaction that has the table out of the publication.
func unpublished(s *fixture.Scene, write func()) {
	s.Exec(`BEGIN`)
	s.AlterPublication("DROP")
	write()
	s.AlterPublication("ADD")
	s.Exec(`COMMIT`)
	s.WaitConfirmed()
}
