// Package releases lists relay's releases, and builds programs from them. The list is releases.txt, which .ci/api
// reads, too.
package releases

import (
	_ "embed"
	"fmt"
	"strings"
)

//go:embed releases.txt
var table string

// Release is a row of releases.txt.
type Release struct {
	Version string // such as 0.7.0
	Commit  string // also names the release's record in test/compat

	format int // of the stored data
	index  int // in the table
}

// All returns the releases, oldest first.
func All() (all []Release) {
	for line := range strings.Lines(table) {
		if strings.HasPrefix(line, "#") || strings.TrimSpace(line) == "" {
			continue
		}
		r := Release{index: len(all)}
		if _, err := fmt.Sscanln(line, &r.Version, &r.Commit, &r.format); err != nil {
			panic(fmt.Sprintf("releases.txt: want a version, a commit and a format in %q: %v", line, err))
		}
		all = append(all, r)
	}
	return all
}

// Named returns the release with a version. It panics at an unknown one, so that a misspelt condition skips no test.
func Named(version string) Release {
	for _, r := range All() {
		if r.Version == version {
			return r
		}
	}
	panic("releases.txt has no release " + version)
}

// Is reports whether r has this version.
func (r Release) Is(version string) bool { return r == Named(version) }

// Since reports whether r has this version or a later one.
func (r Release) Since(version string) bool { return r.index >= Named(version).index }

// IsRecent reports whether r is one of the two newest releases.
func (r Release) IsRecent() bool { return r.index >= len(All())-2 }

// IsLastOfItsFormat reports whether no later release stores the same format as r.
func (r Release) IsLastOfItsFormat() bool {
	later := All()[r.index+1:]
	return len(later) == 0 || later[0].format != r.format
}
