package mutant

import (
	"context"
	"slices"
	"strconv"
)

// ShortPath returns a variant that treats every table as a large one: its automatic repair compares only a window of
// created_at, and its sweeps go in small slices and follow each other closely. It also has the given bugs.
func ShortPath(root string, sliceRows int, bugs ...Mutant) (Mutant, error) {
	m, err := WithConstants(root, "short-path", map[string]string{
		"internal/evidence/healing.shortFromBytes": "0",
		"internal/evidence/healing.Margin":         "100 * time.Millisecond",
		"internal/evidence/rowset.SmallBlocks":     "0",
		"internal/evidence/rowset.SliceRows":       strconv.Itoa(sliceRows),
		"internal/evidence/audit.routinePause":     "time.Second",
	})
	for _, bug := range bugs {
		m.changes = slices.Concat(m.changes, bug.changes)
	}
	return m, err
}

// BuildShortPath builds relay as [ShortPath] describes it, into dir, and returns the path of the program.
func BuildShortPath(ctx context.Context, dir string, sliceRows int, bugs ...Mutant) (string, error) {
	root, err := Repository(ctx)
	if err != nil {
		return "", err
	}
	m, err := ShortPath(root, sliceRows, bugs...)
	if err != nil {
		return "", err
	}
	return m.Build(ctx, root, dir, ".")
}
