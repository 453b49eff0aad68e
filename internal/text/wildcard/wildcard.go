// Package wildcard compares NATS subjects that may have wildcards.
package wildcard

import (
	"slices"
	"strings"
)

// Overlap reports whether some subject matches both patterns.
func Overlap(one, other string) bool {
	a := strings.Split(one, ".")
	b := strings.Split(other, ".")
	for i := range min(len(a), len(b)) {
		switch {
		case a[i] == ">", b[i] == ">":
			return true
		case a[i] != b[i] && a[i] != "*" && b[i] != "*":
			return false
		}
	}
	return len(a) == len(b)
}

// Covers reports whether wide matches every subject that narrow matches. It runs for each event, and does not allocate.
func Covers(wide, narrow string) bool {
	for {
		w, wideRest, wideGoesOn := strings.Cut(wide, ".")
		n, narrowRest, narrowGoesOn := strings.Cut(narrow, ".")
		switch {
		case w == ">":
			return true
		case n == ">", w != "*" && w != n:
			return false
		case !wideGoesOn || !narrowGoesOn:
			return wideGoesOn == narrowGoesOn
		}
		wide = wideRest
		narrow = narrowRest
	}
}

// Uncovered returns the subjects of one consumer's filter that no subject of another covers. An empty filter stands for
// all subjects.
func Uncovered(filter, by []string) (left []string) {
	if len(by) == 0 {
		return nil
	}
	if len(filter) == 0 {
		filter = []string{">"}
	}
	for _, subject := range filter {
		if !slices.ContainsFunc(by, func(wide string) bool { return Covers(wide, subject) }) {
			left = append(left, subject)
		}
	}
	return left
}
