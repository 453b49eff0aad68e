package setup

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/relay/relay/internal/servers"
)

// The names of the settings, which are also those of their flags.
const (
	NamePublication = "publication"
	NameTable       = "table"
	NameLayout      = "layout"
	NameColumn      = "column"
	NameHeader      = "header"
	NameSubject     = "subject"
	NameStream      = "stream"
	NameFence       = "fence"
)

// field is the place of one setting in a Setup: a text or a list.
type field struct {
	name string
	text *string
	list *[]string
}

// fields is the table of the settings that people give as text. A new one needs a line here, its meaning in Apply and
// effect, and a flag of its name.
func (s *Setup) fields() []field {
	return []field{
		{name: NamePublication, text: &s.Publication},
		{name: NameTable, list: &s.Tables},
		{name: NameLayout, text: &s.Layout},
		{name: NameColumn, list: &s.Columns},
		{name: NameHeader, list: &s.Headers},
		{name: NameSubject, text: &s.Subject},
		{name: NameStream, text: &s.Stream},
		{name: NameFence, text: (*string)(&s.Fence)},
	}
}

// Has reports whether a set-up has a setting of this name.
func Has(name string) bool {
	return slices.ContainsFunc(new(Setup).fields(), func(f field) bool { return f.name == name })
}

// Read builds a set-up from a source such as the command line. values returns what the source has for a setting, nil if
// that is unspecified. Of several values for a setting that is no list, the last wins. Apply checks them.
func Read(values func(name string) []string) (s Setup) {
	for _, f := range s.fields() {
		switch given := values(f.name); {
		case f.list != nil:
			*f.list = given
		case len(given) > 0:
			*f.text = given[len(given)-1]
		}
	}
	return s
}

// Flags returns the specified settings as flags.
func (s Setup) Flags() (flags []servers.Flag) {
	for _, f := range s.fields() {
		switch {
		case f.list != nil:
			for _, value := range *f.list {
				flags = append(flags, servers.Flag{Name: f.name, Value: value})
			}
		case *f.text != "":
			flags = append(flags, servers.Flag{Name: f.name, Value: *f.text})
		}
	}
	return flags
}

// Over returns s with its unspecified fields taken from base.
func (s Setup) Over(base Setup) Setup {
	// fields returns pointers into its set-up, always in the same order. So the loop changes s, which is a copy.
	fallback := base.fields()
	for i, f := range s.fields() {
		switch {
		case f.list != nil && *f.list == nil:
			*f.list = *fallback[i].list
		case f.text != nil && *f.text == "":
			*f.text = *fallback[i].text
		}
	}
	s.Failover = cmp.Or(s.Failover, base.Failover)
	s.IDHeader = s.IDHeader || base.IDHeader
	return s
}

// ValueError is the error of one value of a setting. Apply joins them.
type ValueError struct {
	Setting, Value string
	Reason         string // without the name and the value, which the command line words in its own way
	err            error
}

func (e *ValueError) Error() string { return e.err.Error() }

// Unwrap returns the parser's error.
func (e *ValueError) Unwrap() error { return e.err }

// invalid returns the error of a value for a reason that names neither the setting nor the value.
func invalid(setting, value string, reason error) error {
	return &ValueError{setting, value, reason.Error(), fmt.Errorf("%s %q: %w", setting, value, reason)}
}
