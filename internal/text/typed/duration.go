package typed

import (
	"errors"
	"math"
	"regexp"
	"strings"
	"time"
)

// ErrDuration is the error of a text that does not resemble a duration. Other errors name a more specific cause.
var ErrDuration = errors.New("want a duration with its unit, for example 10s, 1h30m or 7d")

var (
	errCalendar = errors.New("months and years have no fixed length: use days, for example 30d")
	errCapitalM = errors.New("a capital M can mean minutes or months: use min, or days")
	errComma    = errors.New("the comma can be a decimal or a thousands separator: use a point, or no separator")
	errTooLong  = errors.New("exceeds the limit of 292 years")

	term     = regexp.MustCompile(`^(\d+(?:[.,]\d+)?|\.\d+) ?(\pL+),? ?(?:and )?`)
	iso8601  = regexp.MustCompile(`^p((?:[\d.,]+[ymwd])*)(?:t((?:[\d.,]+[hms])+))?$`)
	capitalM = regexp.MustCompile(`^[\d.,]+ ?M($| ?[\d.,]+ ?[DdWw])`)
)

// Duration reads what time.ParseDuration does, and also days of 24 hours, weeks, blanks, unit names and ISO 8601.
func Duration(s string) (time.Duration, error) {
	if d, err := time.ParseDuration(s); err == nil {
		return d, nil
	}
	s, negative := strings.CutPrefix(strings.Join(strings.Fields(s), " "), "-")
	if capitalM.MatchString(s) { // a wrong guess would let retention delete rows months early
		return 0, errCapitalM
	}
	s = strings.ToLower(s)
	// An ISO duration becomes plain terms: p1dt2h is 1d2h. An m before the t means months, which unitOf refuses.
	if m := iso8601.FindStringSubmatch(s); m != nil {
		beforeT, afterT := m[1], m[2]
		s = strings.ReplaceAll(beforeT, "m", "mo") + afterT
	}
	sum, err := sumTerms(s)
	if err != nil {
		return 0, err
	}
	if negative {
		return -sum, nil
	}
	return sum, nil
}

// sumTerms adds up the terms of a text such as 1d2h, each a number with its unit. An empty text is an error.
func sumTerms(s string) (sum time.Duration, err error) {
	for {
		m := term.FindStringSubmatch(s) // the first term
		if m == nil {
			return 0, ErrDuration
		}
		matched, number, unitName := m[0], m[1], m[2]
		unit, times, err := unitOf(unitName)
		if err != nil {
			return 0, err
		}
		if thousands.MatchString(number) { // 1,500 can mean 1500 or 1.5
			return 0, errComma
		}
		d, err := time.ParseDuration(strings.Replace(number, ",", ".", 1) + unit)
		if err != nil || d > (math.MaxInt64-sum)/times { // the term or the sum overflows
			return 0, errTooLong
		}
		sum += d * times
		s = s[len(matched):]
		if s == "" {
			return sum, nil
		}
	}
}

// unitOf returns a unit as a multiple of one that package time knows.
func unitOf(name string) (unit string, times time.Duration, err error) {
	// A plural loses its s, but ms and the like keep theirs. Both signs for micro take two bytes.
	if len(name) > 2 && name != "µs" && name != "μs" {
		name = strings.TrimSuffix(name, "s")
	}
	switch name {
	case "ns", "us", "µs", "μs":
		return name, 1, nil
	case "ms", "msec", "milli", "millisecond":
		return "ms", 1, nil
	case "s", "sec", "second":
		return "s", 1, nil
	case "m", "min", "minute":
		return "m", 1, nil
	case "h", "hr", "hour":
		return "h", 1, nil
	case "d", "day":
		return "h", 24, nil
	case "w", "wk", "week":
		return "h", 7 * 24, nil
	case "mo", "mon", "month", "y", "yr", "year":
		return "", 0, errCalendar
	}
	return "", 0, ErrDuration
}

// Time reads a point in time in the forms of RFC 3339 and of psql. Without a zone it is UTC.
func Time(s string) (t time.Time, ok bool) {
	// The text is first brought into the form 2006-01-02 15:04:05+07, with a blank before the time and none before the
	// zone. Then each layout is tried. A zone is valid only after a time.
	s = strings.TrimSuffix(strings.ToUpper(s), " UTC")
	s = strings.ReplaceAll(strings.Replace(s, "T", " ", 1), " +", "+")
	s = strings.ReplaceAll(s, " -", "-")
	for _, clock := range []string{"", " 15:04", " 15:04:05"} {
		for _, zone := range []string{"", "Z07:00", "Z0700", "Z07"} {
			if t, err := time.Parse(time.DateOnly+clock+zone, s); err == nil && (clock != "" || zone == "") {
				return t, true
			}
		}
	}
	return t, false
}
