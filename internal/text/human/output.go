package human

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/dustin/go-humanize"
	"golang.org/x/term"
)

// PrintJSON writes v as one indented JSON document with a line feed at the end. It also escapes DEL and the C1
// controls, which JSON allows and a terminal may obey.
func PrintJSON(w io.Writer, v any) error {
	var document strings.Builder
	encoder := json.NewEncoder(&document)
	encoder.SetIndent("", "  ")
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(v); err != nil {
		return err
	}
	_, err := w.Write(EscapeControls(document.String()))
	return err
}

// EscapeControls returns a JSON document with escapes for DEL and the C1 controls.
func EscapeControls(document string) []byte {
	escaped := make([]byte, 0, len(document))
	for _, r := range document {
		if r != '\n' && unicode.IsControl(r) {
			escaped = fmt.Appendf(escaped, `\u%04x`, r)
		} else {
			escaped = utf8.AppendRune(escaped, r)
		}
	}
	return escaped
}

// Size writes a number of bytes for people: 1.2 MiB.
func Size(n int64) string { return humanize.IBytes(uint64(max(n, 0))) }

// Count writes a number for people: 1 204 331.
func Count(n uint64) string { return humanize.FormatInteger("# ###.", int(min(n, 1<<62))) }

// Span writes a duration for people: 0.4 s, 42 s, 3 h 12 m, 2 d 4 h.
func Span(d time.Duration) string {
	switch {
	case d < 10*time.Second:
		return fmt.Sprintf("%.1f s", max(d, 0).Seconds())
	case d < time.Minute:
		return fmt.Sprintf("%d s", int(d.Seconds()))
	case d < time.Hour:
		return twoUnits(int(d.Seconds()), 60, "m", "s")
	case d < 24*time.Hour:
		return twoUnits(int(d.Minutes()), 60, "h", "m")
	}
	return twoUnits(int(d.Hours()), 24, "d", "h")
}

func twoUnits(n, base int, large, small string) string {
	if n%base == 0 {
		return fmt.Sprintf("%d %s", n/base, large)
	}
	return fmt.Sprintf("%d %s %d %s", n/base, large, n%base, small)
}

// Plural writes a number of things: 1 row, 2 rows.
func Plural(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return Count(uint64(max(n, 0))) + " " + many
}

// OutputStyle describes where a text for people goes. The zero value is a file or a pipe: lines stay whole, without
// colours.
type OutputStyle struct {
	Width    int // of a terminal; 0: none
	Coloured bool
}

// StyleOf returns the style for a writer. A terminal whose width is unknown or under 40 columns counts as one of 80.
func StyleOf(w io.Writer, env map[string]string) OutputStyle {
	file, is := w.(*os.File)
	if !is || !term.IsTerminal(int(file.Fd())) {
		return OutputStyle{}
	}
	width, _, err := term.GetSize(int(file.Fd()))
	if err != nil || width < 40 {
		width = 80
	}
	return OutputStyle{Width: width, Coloured: env["NO_COLOR"] == "" && env["TERM"] != "dumb"}
}

// Printable escapes characters that a terminal would hide or act on, as Go does in a string: \x1b. Anybody who may
// write an event can choose such texts.
func Printable(text string) string {
	if !strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }) && utf8.ValidString(text) {
		return text
	}
	b := &strings.Builder{}
	for _, r := range text { // an invalid byte comes as the replacement character
		if unicode.IsPrint(r) {
			b.WriteRune(r)
		} else {
			b.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		}
	}
	return b.String()
}

// The colour codes of terminals.
const (
	Red    = 31
	Green  = 32
	Yellow = 33
)

// Paint colours a text if the output has colours.
func (p OutputStyle) Paint(colour int, text string) string {
	if !p.Coloured {
		return text
	}
	return fmt.Sprintf("\x1b[1;%dm%s\x1b[0m", colour, text)
}

// Fit breaks a text that is too long for the rest of its line. used is the number of characters before the text.
func (p OutputStyle) Fit(text string, used int) string {
	text = Printable(text)
	if p.Width == 0 || utf8.RuneCountInString(text) <= p.Width-used {
		return text
	}
	return strings.Join(Wrap(text, max(p.Width-used, 20)), "\n"+strings.Repeat(" ", used))
}

// LongTime converts seconds into a duration, at most a century.
func LongTime(seconds float64) time.Duration {
	const century = 100 * 365 * 24 * time.Hour
	return time.Duration(min(max(seconds, 0), century.Seconds()) * float64(time.Second))
}

// Unknown stands for a figure that is not known.
const Unknown = "–"

// PerSecond writes a rate for people: 0, 0.4, 12, 18 204.
func PerSecond(r float64) string {
	if r > 0 && r < 10 {
		return fmt.Sprintf("%.1f", r)
	}
	return Count(uint64(max(r, 0) + 0.5))
}

// ShortSpan writes seconds for people, with milliseconds: 0 s, 0.8 ms, 23 ms, 1.2 s, 3 m 10 s.
func ShortSpan(seconds float64) string {
	switch {
	case seconds <= 0:
		return "0 s"
	case seconds < 0.01:
		return fmt.Sprintf("%.1f ms", seconds*1000)
	case seconds < 1:
		return fmt.Sprintf("%.0f ms", seconds*1000)
	}
	return Span(LongTime(seconds))
}

// Clock writes a time in UTC, without the date if it is today. The script of the page converts it to local time.
func Clock(t, now time.Time) string {
	t = t.UTC()
	now = now.UTC()
	if t.YearDay() == now.YearDay() && t.Year() == now.Year() {
		return t.Format("15:04:05 UTC")
	}
	return t.Format("2 Jan 15:04 UTC")
}
