package typed

import (
	"regexp"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
)

var (
	thousands    = regexp.MustCompile(`^[1-9]\d{0,2}([,_'\p{Zs}]\d{3})+(\D|$)`)
	separator    = regexp.MustCompile(`[,_'\p{Zs}]`)
	decimalComma = regexp.MustCompile(`^\d*,\d+([^\d.,]|$)`)
	byteWord     = regexp.MustCompile(`(?i)bytes?$`)
)

// ungroup removes the thousands separators of a leading number.
func ungroup(s string) string {
	return thousands.ReplaceAllStringFunc(s, func(number string) string { return separator.ReplaceAllString(number, "") })
}

// Int reads a whole number, with or without thousands separators.
func Int(s string) (int, error) { return strconv.Atoi(ungroup(s)) }

// Size reads a number of bytes, such as 64MiB. A comma that cannot separate thousands is a decimal comma.
func Size(s string) (uint64, error) {
	s = byteWord.ReplaceAllString(ungroup(s), "B")
	commaAfterPoint := strings.Contains(s, ".") && strings.Index(s, ".") < strings.LastIndex(s, ",")
	if commaAfterPoint {
		return 0, strconv.ErrSyntax // the library would read 1.000,5 as 1.0005
	}
	if decimalComma.MatchString(s) {
		s = strings.Replace(s, ",", ".", 1)
	}
	return humanize.ParseBytes(s)
}

// Bool reads true, yes, on or 1, or one of their opposites, in any letter case.
func Bool(s string) (bool, error) {
	switch s = strings.ToLower(s); s {
	case "yes", "y", "on":
		return true, nil
	case "no", "n", "off":
		return false, nil
	}
	return strconv.ParseBool(s)
}
