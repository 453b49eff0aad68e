package releases

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/relay/relay/test/reference"
)

// A release that only the manual lists, or that only has a record, would get no test.
func TestTableAgreesWithTheManualAndTheRecords(t *testing.T) {
	t.Parallel()
	var rows, records []string
	for _, r := range slices.Backward(All()) {
		rows = append(rows, fmt.Sprintf("| %s | `%s` |", r.Version, r.Commit))
		records = append(records, "../compat/testdata/"+r.Commit+".txt")
	}
	row := regexp.MustCompile("(?m)^\\| [0-9.]+ \\| `.*")
	if listed := row.FindAllString(reference.ManualPage(t, "upgrading.md"), -1); !slices.Equal(listed, rows) {
		t.Errorf("docs/upgrading.md lists\n%q\nand releases.txt\n%q", listed, rows)
	}
	slices.Sort(records)
	if found, err := filepath.Glob("../compat/testdata/*.txt"); !slices.Equal(found, records) {
		t.Errorf("test/compat has the records\n%q\nwant\n%q: %v", found, records, err)
	}
}

func TestSinceFollowsTheTableAndNotTheAlphabet(t *testing.T) {
	t.Parallel()
	for version, want := range map[string]bool{"0.6.0": false, "0.7.0": true, "0.10.0": true} {
		if got := Named(version).Since("0.7.0"); got != want {
			t.Errorf("%s is since 0.7.0: %v", version, got)
		}
	}
}

// The long run opens each format with its last release.
func TestEachFormatHasOneLastRelease(t *testing.T) {
	t.Parallel()
	all := All()
	format := 1
	for _, r := range all {
		if r.format != format {
			t.Fatalf("%s has format %d, want %d", r.Version, r.format, format)
		}
		if r.IsLastOfItsFormat() {
			format++
		}
	}
	if newest := all[len(all)-1]; !newest.IsLastOfItsFormat() || !newest.IsRecent() {
		t.Errorf("the long run would leave out %s", newest.Version)
	}
}
