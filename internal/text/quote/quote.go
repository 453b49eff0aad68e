// Package quote quotes names in lines that a person pastes. A name can be any text, and no part of it may become a
// command. pgx.Identifier quotes SQL identifiers.
package quote

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Shell returns s as one word of a POSIX shell. The word has only printable characters: it is s itself if that is safe,
// else s in single quotes, or, if s has unprintable characters, a call of printf with octal escapes.
func Shell(s string) string {
	needsQuotes := func(r rune) bool { return !alphanumeric(r) && !strings.ContainsRune("_-./=:,@%+", r) }
	if s != "" && !strings.ContainsFunc(s, needsQuotes) {
		return s
	}
	if utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
	}
	// dash lacks $'...', so it is used only for final line feeds, which a command substitution drops.
	body := strings.TrimRight(s, "\n")
	var format []byte
	for _, c := range []byte(body) {
		if alphanumeric(rune(c)) {
			format = append(format, c)
		} else {
			format = fmt.Appendf(format, `\%03o`, c)
		}
	}
	return `"$(printf '` + string(format) + `')"` + strings.Repeat(`$'\n'`, len(s)-len(body))
}

// Argument is [Shell] for the last argument of a command, which must not be taken for a flag.
func Argument(s string) string {
	if strings.HasPrefix(s, "-") {
		return "-- " + Shell(s)
	}
	return Shell(s)
}

func alphanumeric(r rune) bool {
	return r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9'
}

// SQL returns s as a string of SQL, whatever standard_conforming_strings is. It has no control characters, which a
// terminal would obey. So a text with those or with a backslash becomes an escape string, E'...'.
func SQL(s string) string {
	control := func(r rune) bool { return r < ' ' || r >= 0x7f && r < 0xa0 }
	quoted := "'" + strings.ReplaceAll(s, "'", "''") + "'"
	if !strings.ContainsFunc(s, func(r rune) bool { return r == '\\' || control(r) }) {
		return quoted
	}
	pairs := []string{`\`, `\\`}
	for r := rune(1); r < 0xa0; r++ {
		if control(r) {
			pairs = append(pairs, string(r), fmt.Sprintf(`\u%04X`, r))
		}
	}
	return "E" + strings.NewReplacer(pairs...).Replace(quoted)
}
