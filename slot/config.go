package slot

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/outbox"
)

// Default names.
const (
	DefaultSlot        = "outbox_relay"
	DefaultPublication = "outbox_relay"
)

// maxNameBytes is the longest name that PostgreSQL keeps whole.
const maxNameBytes = 63

// Config names what belongs to one relay in PostgreSQL, and tells how the tables are made.
type Config struct {
	Slot        string         // the replication slot: [a-z0-9_]{1,63}
	Publication string         // 1 to 63 bytes, as in the catalogue (not folded, no quotes)
	Tables      []outbox.Table // the outbox tables
	Layout      outbox.Layout  // of all of them

	Table outbox.Table // the one that a statement or a question is about: see [State.Each]

	// SlotOmitted means that the user has named no slot, so that Slot is the default. It changes only advice: see
	// [State.NameAdvice].
	SlotOmitted bool
}

// Column returns the table's column for a part of an event, quoted for a statement; "" if the table has none.
func (c Config) Column(part string) string {
	column := c.Layout.Column(part)
	if column == "" {
		return ""
	}
	return plain(column)
}

// Validate checks all names without a connection. It joins all errors; each wraps [ErrConfig] and names the key and the
// value. The replication command contains the slot's name without quotes, so call Validate before any command.
func (c Config) Validate() error {
	var errs []error
	if !validSlotName(c.Slot) {
		errs = append(errs, fmt.Errorf("slot %q: want [a-z0-9_]{1,63}: %w", c.Slot, ErrConfig))
	}
	if strings.HasSuffix(c.Slot, outbox.RepairSuffix) {
		errs = append(errs, fmt.Errorf("slot %q: relay repair makes slots that end in %s: %w", c.Slot, outbox.RepairSuffix, ErrConfig))
	}
	type named struct{ key, value string }
	names := []named{{"publication", c.Publication}}
	for _, t := range c.Tables {
		names = append(names, named{"table: name", t.Name})
		if t.Schema != "" {
			names = append(names, named{"table: schema", t.Schema})
		}
	}
	if len(c.Tables) == 0 {
		names = append(names, named{"table: name", ""})
	}
	for _, n := range names {
		if n.value == "" || len(n.value) > maxNameBytes || strings.ContainsRune(n.value, 0) {
			errs = append(errs, fmt.Errorf("%s %q: want 1 to %d bytes without NUL: %w", n.key, n.value, maxNameBytes, ErrConfig))
		}
	}
	return errors.Join(errs...)
}

func validSlotName(s string) bool {
	return s != "" && len(s) <= maxNameBytes && !strings.ContainsFunc(s, func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < '0' || r > '9') && r != '_'
	})
}

// Command returns a command with the flags for this configuration, quoted for a shell. It leaves out defaults.
func (c Config) Command(name string) string {
	var flags []human.Flag
	if c.Slot != DefaultSlot {
		flags = append(flags, human.Flag{Name: "slot", Value: c.Slot})
	}
	if c.Publication != DefaultPublication {
		flags = append(flags, human.Flag{Name: "publication", Value: c.Publication})
	}
	if c.TableNames() != outbox.DefaultTable {
		for _, t := range c.Tables {
			flags = append(flags, human.Flag{Name: "table", Value: t.String()})
		}
	}
	return name + human.Arguments(flags...)
}

// renamed returns the configuration with another name for the slot, because something else has its name. Slots of all
// databases share one namespace, so the new name begins with that of the database.
func (c Config) renamed(database string) Config {
	name := strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= '0' && r <= '9' {
			return r
		}
		return '_'
	}, strings.ToLower(database))
	name = name[:min(len(name), 50)] + "_relay"
	if name == c.Slot {
		name += "_2"
	}
	c.Slot = name
	return c
}

// ownStream returns the flags for a stream and a subject prefix that are named after the slot. It returns none if the
// subjects have a prefix of the user's choice.
func (c Config) ownStream() string {
	rest, isDefault := c.subjectAfterPrefix()
	if !isDefault {
		return ""
	}
	return c.streamNamedAfterSlot(rest)
}

// subjectAfterPrefix returns the subject's template without the default prefix, or all of it if it has another.
func (c Config) subjectAfterPrefix() (rest string, isDefault bool) {
	return strings.CutPrefix(cmp.Or(c.Layout.Subject.String(), outbox.DefaultTemplate), "outbox.")
}

// streamNamedAfterSlot returns the flags for a stream and a subject prefix. The subjects continue with rest.
func (c Config) streamNamedAfterSlot(rest string) string {
	name := strings.TrimSuffix(c.Slot, "_relay")
	return streamFlags(strings.ToUpper(name), name+"."+rest)
}

func streamFlags(stream, subject string) string {
	return human.Arguments(human.Flag{Name: "stream", Value: stream}, human.Flag{Name: "subject", Value: subject})
}

// TableNames returns the names of the tables as a person gave them.
func (c Config) TableNames() string { return join(c.Tables) }

func join(tables []outbox.Table) string {
	names := make([]string, len(tables))
	for i, t := range tables {
		names[i] = t.String()
	}
	return strings.Join(names, ", ")
}

// repair returns the command that makes a slot in place of one that is gone, and sends what the old one did not
// deliver.
func (c Config) repair() string { return c.Command("relay repair") }

// TooOld returns the error of a slot that still has to read WAL from before its publication. The server reports that
// only while it decodes (SQLSTATE 42704, before version 18).
func TooOld(c Config) error {
	var l finding.List
	l.Add(finding.Fail, "publication", finding.PublicationMaybeYounger, c.repair(),
		"slot %q is older than publication %q and still has to read WAL from before it: creating the publication again does not help, "+
			"but a new slot does; %s", c.Slot, c.Publication, human.DropsSlot)
	return l.Err()
}
