package reference

import (
	"os"
	"path/filepath"
	"testing"
)

// ManualPage returns the text of a file in docs.
func ManualPage(t *testing.T, name string) string {
	t.Helper()
	page, err := os.ReadFile(filepath.Join(root, "docs", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(page)
}
