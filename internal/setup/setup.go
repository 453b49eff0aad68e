// Package setup describes how a slot's rows become messages, and where they go, and stores that with the slot.
package setup

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/publisher"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// The layouts.
const (
	DefaultLayout = "default"
	Debezium      = "debezium" // the table of its outbox event router
)

// ErrStreamName is the error of a name that JetStream refuses.
var ErrStreamName = errors.New("want a name without blanks, dots, wildcards and slashes, of 255 bytes at most")

// Setup holds the values in the syntax of their flags. A zero field is unspecified; an empty list that is not nil means none.
type Setup struct {
	Publication string       `json:"publication,omitzero"`
	Tables      []string     `json:"tables,omitzero"`
	Layout      string       `json:"layout,omitzero"`
	Columns     []string     `json:"columns,omitzero"`
	Headers     []string     `json:"headers,omitzero"`
	Subject     string       `json:"subject,omitzero"`
	Stream      string       `json:"stream,omitzero"`
	Fence       stream.Fence `json:"fence,omitzero"`
	Failover    *bool        `json:"failover,omitzero"`
	// IDHeader has no flag. A new set-up gets it; older ones keep their messages, and with them their size limit.
	IDHeader bool `json:"id_header,omitzero"`
}

// Over returns s with its unspecified fields taken from base.
func (s Setup) Over(base Setup) Setup {
	list := func(own, base []string) []string {
		if own == nil {
			return base
		}
		return own
	}
	return Setup{
		Publication: cmp.Or(s.Publication, base.Publication), Tables: list(s.Tables, base.Tables),
		Layout: cmp.Or(s.Layout, base.Layout), Columns: list(s.Columns, base.Columns), Headers: list(s.Headers, base.Headers),
		Subject: cmp.Or(s.Subject, base.Subject), Stream: cmp.Or(s.Stream, base.Stream), Failover: cmp.Or(s.Failover, base.Failover),
		Fence: cmp.Or(s.Fence, base.Fence), IDHeader: s.IDHeader || base.IDHeader,
	}
}

// With returns s with those of the tables that it does not include yet.
func (s Setup) With(more []outbox.Table) Setup {
	tables, err := s.tables()
	if err != nil {
		return s // Apply reports it
	}
	for _, table := range more {
		if !slices.ContainsFunc(tables, func(t outbox.Table) bool { return t.Includes(table) }) {
			tables = append(slices.DeleteFunc(tables, table.Includes), table)
		}
	}
	s.Tables = names(tables)
	return s
}

func names(tables []outbox.Table) (all []string) {
	for _, t := range tables {
		all = append(all, t.String())
	}
	return all
}

// Apply returns c with this set-up, and with defaults for what is unspecified.
func (s Setup) Apply(c servers.Config) (servers.Config, error) {
	tables, badTables := s.tables()
	layout, badLayout := s.layout()
	c.Slot.Publication, c.Slot.Tables, c.Slot.Layout = cmp.Or(s.Publication, slot.DefaultPublication), tables, layout
	c.Stream, c.Subject, c.Failover = cmp.Or(s.Stream, publisher.DefaultStream), layout.Subject, s.Failover != nil && *s.Failover
	c.Fence = cmp.Or(s.Fence, stream.FenceAuto)
	var badStream error
	if !ValidStream(c.Stream) {
		badStream = fmt.Errorf("stream %q: %w", c.Stream, ErrStreamName)
	}
	return c, errors.Join(badTables, badLayout, badStream, c.Fence.Validate())
}

// ValidStream reports whether JetStream accepts the name.
func ValidStream(name string) bool {
	return !strings.ContainsAny(name, " \t\r\n.*>/\\") && len(name) <= 255
}

func (s Setup) tables() (tables []outbox.Table, err error) {
	if len(s.Tables) == 0 {
		s.Tables = []string{outbox.DefaultTable}
	}
	for _, text := range s.Tables {
		table, err := outbox.ParseTable(text)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(tables, table) {
			tables = append(tables, table)
		}
	}
	return tables, nil
}

func (s Setup) layout() (l outbox.Layout, err error) {
	switch s.Layout {
	case "", DefaultLayout:
	case Debezium:
		l = outbox.DebeziumLayout()
	default:
		return l, fmt.Errorf("layout %q: want %s or %s", s.Layout, Debezium, DefaultLayout)
	}
	if l.Subject, err = outbox.ParseTemplate(cmp.Or(s.Subject, l.Subject.String(), outbox.DefaultTemplate)); err != nil {
		return l, err
	}
	for _, text := range s.Columns {
		if l, err = l.WithColumn(text); err != nil {
			return l, fmt.Errorf("column %q: %w", text, err)
		}
	}
	for _, text := range s.Headers {
		if l, err = l.WithHeader(text); err != nil {
			return l, fmt.Errorf("header %q: %w", text, err)
		}
	}
	if s.IDHeader {
		l = l.WithIDHeader()
	}
	return l, nil
}
