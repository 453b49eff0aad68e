// Package wildcard compares NATS subjects that may have wildcards.
package wildcard

import "strings"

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
