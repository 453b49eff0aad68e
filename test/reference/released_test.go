package reference

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func checkAddress(t *testing.T, source, address string) {
	t.Helper()
	page, anchor, _ := strings.Cut(address, "#")
	if _, err := fs.Stat(os.DirFS(root), page); err != nil {
		t.Errorf("%s names %s, which is gone", source, page)
	} else if anchor != "" && !slices.Contains(anchorsOf(t, page), anchor) {
		t.Errorf("%s names #%s, which %s lacks", source, anchor, page)
	}
}

// Released binaries, alert rules and manifests link to the manual of the main branch. A section that moves leaves an
// <a id> beside a link to its new place.
func TestReleasedLinksResolve(t *testing.T) {
	t.Parallel()
	const list = "test/reference/testdata/released-links.txt"
	for line := range strings.Lines(read(t, list)) {
		if !strings.HasPrefix(line, "#") {
			checkAddress(t, list, strings.TrimSpace(line))
		}
	}
}

// A reader who installs what the manual says must get the release that it describes.
func TestManualInstallsTheNewestRelease(t *testing.T) {
	t.Parallel()
	newest := regexp.MustCompile(`(?m)^## (.*?)(,.*)?$`).FindStringSubmatch(read(t, "CHANGELOG.md"))[1]
	if row := "| " + newest + " | the head of `main` |"; !strings.Contains(read(t, "docs/upgrading.md"), row) {
		t.Errorf("the changelog begins with %s, but docs/upgrading.md lacks the row %s", newest, row)
	}
	install := regexp.MustCompile(`github\.com/relay/relay[\w/]*@(\w+)`)
	for _, page := range sources(t, func(name string) bool { return path.Ext(name) == ".md" }) {
		for _, m := range install.FindAllStringSubmatch(read(t, page), -1) {
			if m[1] != "main" {
				t.Errorf("%s installs %s, and describes main", page, m[0])
			}
		}
	}
}

// sources returns the repository's files that match, outside hidden folders and test data.
func sources(t *testing.T, match func(name string) bool) (files []string) {
	t.Helper()
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (strings.HasPrefix(name, ".") && name != "." || d.Name() == "testdata" || d.Name() == "node_modules"):
			return fs.SkipDir
		case !d.IsDir() && match(name):
			files = append(files, name)
		}
		return nil
	})
	if err != nil || len(files) == 0 {
		t.Fatalf("%d files were found: %v", len(files), err)
	}
	return files
}

func TestLinksInTheSourceResolve(t *testing.T) {
	t.Parallel()
	address := regexp.MustCompile(`\bdocs/[\w/-]+\.md(#[\w-]+)?`)
	for _, file := range sources(t, func(name string) bool {
		return strings.HasPrefix(name, "deploy/") || path.Ext(name) == ".go"
	}) {
		text := read(t, file)
		if !strings.Contains(text, "docs/") { // much faster than the regular expression
			continue
		}
		for _, found := range address.FindAllString(text, -1) {
			checkAddress(t, file, found)
		}
	}
}

// The manual backs its claims with the names of tests.
func TestManualNamesRealTests(t *testing.T) {
	t.Parallel()
	tests := declaredTests(t, func(string) bool { return true })
	for _, page := range sources(t, func(name string) bool { return path.Ext(name) == ".md" }) {
		for _, name := range namedTests(read(t, page)) {
			if !tests[name] {
				t.Errorf("%s names %s, which does not exist", page, name)
			}
		}
	}
}

// declaredTests returns the names of the tests in the folders that match.
func declaredTests(t *testing.T, match func(folder string) bool) map[string]bool {
	t.Helper()
	tests := map[string]bool{}
	declaration := regexp.MustCompile(`(?m)^func (Test\w+)\(`)
	wanted := func(name string) bool { return strings.HasSuffix(name, "_test.go") && match(path.Dir(name)) }
	for _, file := range sources(t, wanted) {
		for _, m := range declaration.FindAllStringSubmatch(read(t, file), -1) {
			tests[m[1]] = true
		}
	}
	return tests
}

// namedTests returns the tests that a page names.
func namedTests(page string) (names []string) {
	for _, m := range regexp.MustCompile("`(Test[A-Z]\\w+)`").FindAllStringSubmatch(page, -1) {
		names = append(names, m[1])
	}
	return names
}
