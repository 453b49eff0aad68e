// Package setup describes how a slot's rows become messages, and where they go, and stores that with the slot.
//
// # Tests
//
// Most of its tests are in other packages (RELAY_TEST_RUN=long adds the slow ones):
//
//	go test ./internal/workflow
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

// errStreamName is the error of a name that JetStream refuses.
var errStreamName = errors.New("want a name without blanks, dots, wildcards and slashes, of 255 bytes at most")

// Setup holds the values in the syntax of their flags. A zero field is unspecified; an empty list that is not nil means
// none.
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

// With returns s with more tables, but for those that it includes already, by name or by a pattern. A new pattern
// replaces the tables that it includes.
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

// Apply returns c with this set-up, and with defaults for what is unspecified. It is the one parser of these settings,
// whether they come from flags, from a Go program or from the database. Its error joins a *ValueError for each invalid
// value.
func (s Setup) Apply(c servers.Config) (servers.Config, error) {
	tables, badTables := s.tables()
	layout, badLayout := s.layout()
	c.Slot.Publication = cmp.Or(s.Publication, slot.DefaultPublication)
	c.Slot.Tables = tables
	c.Slot.Layout = layout
	c.Stream = cmp.Or(s.Stream, publisher.DefaultStream)
	c.Subject = layout.Subject
	c.Failover = s.Failover != nil && *s.Failover
	c.Fence = cmp.Or(s.Fence, stream.FenceAuto)
	errs := []error{badTables, badLayout}
	if strings.ContainsAny(c.Stream, " \t\r\n.*>/\\") || len(c.Stream) > 255 {
		errs = append(errs, invalid(NameStream, c.Stream, errStreamName))
	}
	if e, is := errors.AsType[*stream.ConfigError](c.Fence.Validate()); is {
		errs = append(errs, &ValueError{NameFence, string(c.Fence), e.Reason, e})
	}
	return c, errors.Join(errs...)
}

// tables parses s.Tables, without duplicates; an empty list means the default table. The error joins those of all
// invalid names.
func (s Setup) tables() (tables []outbox.Table, err error) {
	if len(s.Tables) == 0 {
		s.Tables = []string{outbox.DefaultTable}
	}
	var errs []error
	for _, text := range s.Tables {
		switch table, err := outbox.ParseTable(text); {
		case err != nil:
			errs = append(errs, invalid(NameTable, text, errors.Unwrap(err)))
		case !slices.Contains(tables, table):
			tables = append(tables, table)
		}
	}
	return tables, errors.Join(errs...)
}

// layout parses the settings that make a message of a row: it begins with the named layout, and applies subject,
// columns and headers to it. The error joins those of all invalid values.
func (s Setup) layout() (l outbox.Layout, err error) {
	var errs []error
	switch s.Layout {
	case "", DefaultLayout:
	case Debezium:
		l = outbox.DebeziumLayout()
	default:
		errs = append(errs, invalid(NameLayout, s.Layout, fmt.Errorf("want %s or %s", Debezium, DefaultLayout)))
	}
	if l.Subject, err = outbox.ParseTemplate(cmp.Or(s.Subject, l.Subject.String(), outbox.DefaultTemplate)); err != nil {
		errs = append(errs, &ValueError{NameSubject, s.Subject, errors.Unwrap(err).Error(), err})
	}
	for _, text := range s.Columns {
		if l, err = l.WithColumn(text); err != nil {
			errs = append(errs, invalid(NameColumn, text, err))
		}
	}
	for _, text := range s.Headers {
		if l, err = l.WithHeader(text); err != nil {
			errs = append(errs, invalid(NameHeader, text, err))
		}
	}
	if s.IDHeader {
		l = l.WithIDHeader()
	}
	return l, errors.Join(errs...)
}
