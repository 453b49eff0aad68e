package diagnosis

import (
	"slices"

	"github.com/relay/relay/finding"
)

// Failed returns an error with the findings that have one of the codes, whatever their level; nil if there are none.
func Failed(found finding.List, codes ...finding.Code) error {
	var l finding.List
	for _, f := range found {
		if slices.Contains(codes, f.Code) {
			f.Level = finding.Fail // Err includes only failures
			l = append(l, f)
		}
	}
	return l.Err()
}
