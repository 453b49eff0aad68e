package mutant

import (
	"path/filepath"
	"testing"
)

// Only the long run builds mutants, and not all of them, so an edit that outdates one would go unnoticed.
func TestEveryMutantApplies(t *testing.T) {
	t.Parallel()
	root, err := Repository(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	dirs, err := filepath.Glob(filepath.Join(root, "test", "*", "testdata", "mutants"))
	if err != nil || len(dirs) == 0 {
		t.Fatalf("found no folder of mutants: %v", err)
	}
	for _, dir := range dirs {
		mutants, err := ReadDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range mutants {
			if _, err := m.apply(root); err != nil {
				t.Error(err)
			}
		}
	}
}
