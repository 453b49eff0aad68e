// Package typed reads values as people type them, and small files as editors save them.
package typed

import (
	"strings"
	"unicode"
)

// Trim removes outer white space, including the invisible characters that editors and web pages leave behind.
func Trim(s string) string {
	return strings.TrimFunc(s, func(r rune) bool { return unicode.IsSpace(r) || r == '\ufeff' || r == '\u200b' })
}

// Unquote is Trim, and also removes one pair of quotes around the whole value, which docker run --env-file keeps.
func Unquote(s string) string {
	s = Trim(s)
	for _, q := range [][2]string{{`"`, `"`}, {"'", "'"}, {"“", "”"}, {"‘", "’"}} {
		if rest, opened := strings.CutPrefix(s, q[0]); opened {
			if inner, after, closed := strings.Cut(rest, q[1]); closed && after == "" {
				return Trim(inner)
			}
		}
	}
	return s
}

// Stray describes what may have got into a secret by accident, without revealing it; "" if nothing. Secrets are never
// trimmed or unquoted, so this is advice for a login that has failed.
func Stray(secret string) string {
	switch {
	case Trim(secret) != secret:
		return "begins or ends with white space"
	case Unquote(secret) != secret:
		return "is in quotes"
	case strings.ContainsAny(secret, "\r\n"):
		return "has several lines"
	}
	return ""
}
