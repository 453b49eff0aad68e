package app

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/typed"
)

// setting is one flag with its environment variables. Several commands can share a setting, so its flag can stand
// before or after the name of a command.
type setting struct {
	name     string
	names    []string // of the flag: the name, and perhaps a letter
	env      []string // in order of precedence
	help     string   // a `name` in backquotes stands for the value
	def      string
	choices  []string          // all permitted values; nil: not limited to a few
	aliases  map[string]string // other names of choices
	syntax   syntax
	group    group // 0: a setting of one command
	optional bool  // an empty value counts as not given
	secrecy  secrecy
	bool     bool
	repeat   bool // can be given several times; a variable has commas between the values
	reprint  reprint

	given []string // from the command line
}

// newSetting returns a setting with the variable that belongs to its name.
func newSetting(name, def, help string) *setting {
	return &setting{name: name, names: []string{name}, def: def, help: help, env: []string{envName(name)}}
}

// newSwitch returns a setting that is on or off.
func newSwitch(name, help string) *setting {
	s := newSetting(name, "", help)
	s.bool = true
	return s
}

// newConfirmation returns a switch that confirms what one call is about to do. So it has no variable, which would apply
// to every later call, and no printed command repeats it.
func newConfirmation(name, help string) *setting {
	s := newSwitch(name, help)
	s.env = nil
	s.reprint = toNoCommand
	return s
}

// forAnyCommand lets each printed command that has a flag of this name repeat the setting's flag, and returns s.
func (s *setting) forAnyCommand() *setting {
	s.reprint = toAnyCommand
	return s
}

// reader turns settings into values. It continues after a mistake, so that all mistakes can be reported.
type reader struct {
	env        map[string]string
	sources    map[string]string // setting -> the flag or variable that it came from; set when raw reads it
	complaints []complaint       // the mistakes so far; any of them ends the invocation with exit code 2
	doubts     []complaint       // about valid values; only logged
}

// quiet returns a reader of the same settings whose complaints nobody hears.
func (r *reader) quiet() *reader { return &reader{env: r.env, sources: map[string]string{}} }

// lookUp returns a setting's cleaned values, and the flag or variable that they come from. The flag takes precedence,
// and then the first variable that is set. If neither is given, values is nil, and source is the flag.
func (r *reader) lookUp(s *setting) (values []string, source string) {
	if len(s.given) > 0 {
		for _, text := range s.effectiveFlags() {
			values = append(values, s.fromFlag(text))
		}
		return values, "--" + s.name
	}
	for _, name := range s.env {
		text, isSet := r.env[name]
		if !isSet {
			continue
		}
		// An empty RELAY_ variable is a value. An empty one of another program, such as NATS_URL, counts as unset.
		if found := s.fromVariable(text); found[0] != "" || strings.HasPrefix(name, envPrefix) {
			return found, name
		}
	}
	return nil, "--" + s.name
}

// effectiveFlags returns the texts on the command line that count: all for a repeatable setting, else only the last.
func (s *setting) effectiveFlags() []string {
	if s.repeat || len(s.given) == 0 {
		return s.given
	}
	return s.given[len(s.given)-1:]
}

// raw returns a setting's values, and whether a flag or a variable gave any; it does not apply the default. An empty
// value counts as not given, and is a mistake unless the setting is optional. raw also warns of doubtful values, and
// records the flag or variable in r.sources, so that a complaint can name it.
func (r *reader) raw(s *setting) (values []string, given bool) {
	values, r.sources[s.name] = r.lookUp(s)
	if slices.Contains(values, "") {
		if !s.optional {
			r.wrong(s, "", `the value is empty ("")`)
		}
		return nil, false
	}
	for _, value := range values {
		if why := s.doubt(value); why != "" {
			r.warn(s, value, why)
		}
	}
	return values, values != nil
}

// none reports whether an optional setting was given an empty value. That differs from the default.
func (r *reader) none(s *setting) bool {
	values, _ := r.lookUp(s)
	return slices.Contains(values, "")
}

// textOrNone returns the value of an optional setting, or its default if it is not given. Unlike text, it counts an
// empty value as given, and returns it: --listen "" means no listener, not the default one.
func (r *reader) textOrNone(s *setting) (text string, given bool) {
	values, given := r.raw(s)
	switch {
	case given:
		return values[len(values)-1], true
	case r.none(s): // given as empty, which raw reports as not given
		return "", true
	}
	return s.def, false
}

// complain adds a mistake once, however often its setting is read.
func (r *reader) complain(c complaint) {
	if !slices.Contains(r.complaints, c) {
		r.complaints = append(r.complaints, c)
	}
}

func (r *reader) warn(s *setting, value, text string) {
	if c := (complaint{key: r.sources[s.name], value: value, text: text}); !slices.Contains(r.doubts, c) {
		r.doubts = append(r.doubts, c)
	}
}

// wrong adds a mistake in a setting's value.
func (r *reader) wrong(s *setting, value, text string) {
	if s.secrecy != publicValue {
		value = ""
	}
	r.complain(complaint{key: r.sources[s.name], value: value, text: text})
}

func (r *reader) text(s *setting) string {
	values, ok := r.raw(s)
	if !ok {
		return s.def
	}
	return values[len(values)-1]
}

func (r *reader) texts(s *setting) []string {
	values, _ := r.raw(s)
	return values
}

// flag reads a switch, which is off if it is not given.
func (r *reader) flag(s *setting) bool {
	text := r.text(s)
	if text == "" {
		return false
	}
	on, err := typed.Bool(text)
	if err != nil {
		r.wrong(s, text, "want true or false")
	}
	return on
}

// oneOf reads a setting that has choices.
func (r *reader) oneOf(s *setting) string {
	text := r.text(s)
	if !slices.Contains(s.choices, text) && text != "" {
		r.wrong(s, text, "want "+oneOfMany(s.choices))
	}
	return text
}

// oneOfMany writes choices: a, b or c.
func oneOfMany(choices []string) string {
	last := len(choices) - 1
	if last == 0 {
		return choices[0]
	}
	return strings.Join(choices[:last], ", ") + " or " + choices[last]
}

// duration reads a time like 10s or 7d, 0 if there is none. least is the smallest valid one; a nanosecond stands for
// any positive time.
func (r *reader) duration(s *setting, least time.Duration) time.Duration {
	text := r.text(s)
	if text == "" {
		return 0
	}
	d, err := typed.Duration(text)
	switch {
	case err != nil:
		r.wrong(s, text, err.Error())
	case d < least && least == 0:
		r.wrong(s, text, "must not be negative")
	case d < least && least == time.Nanosecond:
		r.wrong(s, text, "want more than 0")
	case d < least:
		r.wrong(s, text, "want at least "+least.String())
	}
	return d
}

// number reads a whole number from least to most. It returns 0 if the setting has neither a value nor a default.
func (r *reader) number(s *setting, least, most int) int {
	text := r.text(s)
	if text == "" {
		return 0
	}
	n, err := typed.Int(text)
	if err != nil {
		r.wrong(s, text, "want a whole number")
		return 0
	}
	if n < least || n > most {
		r.wrong(s, text, fmt.Sprintf("want a number from %d to %d", least, most))
	}
	return n
}

const maxSize = 1 << 50

var (
	unitForgotten = regexp.MustCompile(`^\d{1,3}(\.\d+)?$`)
	eitherComma   = regexp.MustCompile(`^[1-9]\d{0,2},\d{3} *[^\d\s.,Bb]`) // 1,500GB
)

// bytes reads a size: a number of bytes, or one with a unit like 64MiB. It warns of a size that is valid but may be
// meant otherwise, such as 64 or 1,500GB.
func (r *reader) bytes(s *setting, least int64) int64 {
	text := r.text(s)
	if text == "" {
		return 0
	}
	n, err := typed.Size(text)
	ambiguous := least > 0 && unitForgotten.MatchString(text) || eitherComma.MatchString(text)
	switch {
	case n > maxSize:
		r.wrong(s, text, "exceeds the limit of "+human.Size(maxSize))
		return 0
	case err != nil:
		r.wrong(s, text, "want a size in bytes, for example 67108864 or 64MiB")
		return 0
	case int64(n) < least:
		r.wrong(s, text, "want at least "+human.Size(least))
	case ambiguous:
		r.warn(s, text, "read as "+human.Size(int64(n))+": write it with a unit and without a comma, for example 1.5GiB")
	}
	return int64(n)
}
