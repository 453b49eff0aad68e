package main

import (
	"fmt"
	"slices"
	"strings"
)

// table is the result of a part.
type table struct {
	Caption string `json:"caption"`
	Rows    []row  `json:"rows,omitempty"`
	columns []column
	variant string // ends the name of its markers, if a part has several tables in the page
}

type column struct {
	name   string
	digits int
}

// onlyJSON as the digits of a column keeps it out of the Markdown. The baseline's rate drifts between the parts, so only the
// part backlog prints it, and the others print ratios.
const onlyJSON = -1

type row struct {
	Name    string            `json:"name"`
	Figures map[string]figure `json:"figures"` // by column
	against bool              // it belongs to a comparison with --against, which is not written into the page
}

func (t *table) add(name string, figures ...figure) {
	r := row{Name: name, Figures: map[string]figure{}}
	for i, c := range t.columns {
		r.Figures[c.name] = figures[i]
	}
	t.Rows = append(t.Rows, r)
}

// addFor adds a row that was measured with a set-up.
func (t *table) addFor(s setup, name string, figures ...figure) {
	t.add(name, figures...)
	t.Rows[len(t.Rows)-1].against = s.against
}

// set enters one figure, and adds its row if that is new.
func (t *table) set(name, column string, f figure) *row {
	i := slices.IndexFunc(t.Rows, func(r row) bool { return r.Name == name })
	if i < 0 {
		i, t.Rows = len(t.Rows), append(t.Rows, row{Name: name, Figures: map[string]figure{}})
	}
	t.Rows[i].Figures[column] = f
	return &t.Rows[i]
}

// setFor enters a figure that was measured with a set-up. One of --against has rows of its own.
func (t *table) setFor(s setup, name, column string, f figure) {
	if s.against {
		name = s.label + ", " + name
	}
	t.set(name, column, f).against = s.against
}

// String returns Markdown. An unknown figure leaves its cell empty.
func (t *table) String() string {
	if len(t.Rows) == 0 {
		return t.Caption + "\n"
	}
	columns := slices.DeleteFunc(slices.Clone(t.columns), func(c column) bool { return c.digits == onlyJSON })
	var b strings.Builder
	b.WriteString(t.Caption + "\n\n| |")
	for _, c := range columns {
		b.WriteString(" " + c.name + " |")
	}
	b.WriteString("\n|---|" + strings.Repeat("---:|", len(columns)))
	for _, r := range t.Rows {
		b.WriteString("\n| " + r.Name + " |")
		for _, c := range columns {
			if f, has := r.Figures[c.name]; has && f.known() {
				fmt.Fprintf(&b, " %.*f", c.digits, f)
			}
			b.WriteString(" |")
		}
	}
	return b.String() + "\n"
}
