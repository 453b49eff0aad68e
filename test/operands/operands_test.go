package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

func TestEveryOperandIsNeeded(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	for _, path := range pinned() {
		t.Run(path, func(t *testing.T) {
			t.Parallel()
			survivors, operands, err := check(t.Context(), filepath.Join("../..", path))
			if err != nil || operands == 0 {
				t.Fatalf("%d operands: %v", operands, err)
			}
			for _, o := range survivors {
				t.Errorf("no test of the package needs %s", o)
			}
		})
	}
}

func TestSurvivorsAreListed(t *testing.T) {
	t.Parallel()
	const want = `sample.go:7:9: && always
sample.go:7:41: || guest && invited
sample.go:7:41: && guest
sample.go:10:49: && *n > 0
sample.go:14:14: || n > 9
testdata/sample: 5 of 11 operands survive
`
	var out strings.Builder
	survivors, err := run(t.Context(), &out, []string{"testdata/sample"})
	if err != nil || survivors != 5 || out.String() != want {
		t.Errorf("%d survivors, %v:\n%s", survivors, err, &out)
	}
}

func TestOneFileIsCheckedAgainstItsOwnTests(t *testing.T) {
	t.Parallel()
	survivors, operands, err := check(t.Context(), "testdata/failing/rule.go")
	if err != nil || operands != 2 || len(survivors) != 1 || survivors[0].text != "b" {
		t.Errorf("%v of %d operands survive: %v", survivors, operands, err)
	}
}

func TestFailingTestsProveNothing(t *testing.T) {
	t.Parallel()
	if _, _, err := check(t.Context(), "testdata/failing"); err == nil || !strings.Contains(err.Error(), "broken from the start") {
		t.Errorf("got %v, want the test's failure", err)
	}
}
