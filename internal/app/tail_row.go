package app

import (
	"fmt"
	"strings"
)

// tailRow is one line for people.
type tailRow struct{ day, at, sequence, age, size, position, event, aggregate, subject string }

// line returns the row for a terminal of this width. A width of 0 is a file or a pipe, whose columns never change,
// because scripts read them. The texts of varying length come last, so that the columns stay aligned. A terminal gets
// the day from tail.dayLine instead of a column.
func (r tailRow) line(width int) string {
	if width == 0 {
		return fmt.Sprintf("%-6s%-12s  %8s  %8s  %8s  %-18s %-36s  %s\n",
			r.day, r.at, r.sequence, r.age, r.size, r.position, r.event, r.subject)
	}
	const fractionsFrom = 116 // a narrower terminal gets the time in whole seconds
	atFormat := "%-12s  "
	if width < fractionsFrom {
		atFormat = "%-9s "
		r.at, _, _ = strings.Cut(r.at, ".")
	}
	columns := []struct {
		leastWidth   int // of a terminal that has room for the column
		format, text string
	}{
		{0, atFormat, r.at},
		{100, "%8s  ", r.sequence},
		{fractionsFrom, "%8s  ", r.age},
		{130, "%8s  ", r.size},
		{150, "%-18s ", r.position},
		{0, "%-36s  ", r.event},
		{0, "%-11s  ", r.aggregate},
		{0, "%s\n", r.subject},
	}
	var b strings.Builder
	for _, c := range columns {
		if width >= c.leastWidth {
			fmt.Fprintf(&b, c.format, c.text)
		}
	}
	return b.String()
}
