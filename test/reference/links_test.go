package reference

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
)

// shipped reports whether the release archive has a file or folder. The test holds it to .goreleaser.yaml.
func shipped(name string) bool {
	folder, rest, nested := strings.Cut(name, "/")
	switch {
	case !nested:
		return name == "LICENSE" || path.Ext(name) == ".md"
	case folder == "docs":
		return path.Ext(name) != ".go"
	}
	return (folder == "deploy" || folder == "examples") && (strings.Contains(rest, "/") || path.Ext(rest) == "")
}

// The manual is also read in the release archive, which has no source code.
func TestLinksWorkInTheArchive(t *testing.T) {
	t.Parallel()
	var sources []string
	for _, m := range regexp.MustCompile(`\{src: "([^"]+)"`).FindAllStringSubmatch(read(t, ".goreleaser.yaml"), -1) {
		sources = append(sources, m[1])
	}
	want := []string{
		"{LICENSE,README.md,CHANGELOG.md,CONTRIBUTING.md,SECURITY.md}", "dist/notices/{{ .Os }}_{{ .Arch }}/THIRD_PARTY_NOTICES",
		"docs/**.{md,png,svg}", "deploy/*/**", "examples/*/**",
		"clients/python/{LICENSE,README.md,pyproject.toml}", "clients/python/src/relay_inbox/*.{py,sql,typed}",
		"clients/typescript/{LICENSE,README.md,package.json,tsconfig.json,tsconfig.esm.json}", "clients/typescript/src/*.ts",
	}
	if !slices.Equal(sources, want) {
		t.Fatalf("the archive has %v: adapt shipped", sources)
	}
	link := regexp.MustCompile(`(?:\]\(|src=")([^)":#]*)(?:#([^)"]+))?[)"]`)
	for _, pattern := range []string{"*.md", "docs/*.md", "docs/*/*.md", "examples/*/README.md"} {
		pages, err := fs.Glob(os.DirFS(root), pattern)
		if err != nil || len(pages) == 0 {
			t.Fatalf("no page matches %s: %v", pattern, err)
		}
		for _, page := range pages {
			for _, m := range link.FindAllStringSubmatch(withoutCode(read(t, page)), -1) {
				target := page
				if m[1] != "" {
					target = path.Join(path.Dir(page), m[1])
				}
				if _, err := fs.Stat(os.DirFS(root), target); err != nil || !shipped(target) {
					t.Errorf("%s links to %s, which the archive lacks", page, target)
				} else if m[2] != "" && !slices.Contains(anchorsOf(t, target), m[2]) {
					t.Errorf("%s links to #%s, which %s lacks", page, m[2], target)
				}
			}
		}
	}
}

// The page is not in the archive, so TestLinksWorkInTheArchive does not read it.
func TestBenchPageLinksResolve(t *testing.T) {
	t.Parallel()
	link := regexp.MustCompile(`\]\(([^):#]+)(#[^)]+)?\)`)
	for _, m := range link.FindAllStringSubmatch(read(t, benchPage), -1) {
		checkAddress(t, benchPage, path.Join(path.Dir(benchPage), m[1])+m[2])
	}
}

func withoutCode(page string) string {
	return regexp.MustCompile("(?s)```.*?```").ReplaceAllString(page, "")
}

// knownAnchors has the results of anchorsOf by page, because hundreds of links lead to the same long pages.
var knownAnchors sync.Map

// anchorsOf returns the anchors of the page at a path.
func anchorsOf(t *testing.T, page string) []string {
	t.Helper()
	if known, ok := knownAnchors.Load(page); ok {
		return known.([]string)
	}
	all := anchors(read(t, page))
	knownAnchors.Store(page, all)
	return all
}

// anchors returns the fragments that GitHub gives a page's headings, and those that the page sets itself.
func anchors(page string) (all []string) {
	for _, m := range regexp.MustCompile(`(?m)^#+ (.*)`).FindAllStringSubmatch(withoutCode(page), -1) {
		words := regexp.MustCompile(`[^\pL\d _-]`).ReplaceAllString(strings.ToLower(m[1]), "")
		all = append(all, strings.ReplaceAll(words, " ", "-"))
	}
	for _, m := range regexp.MustCompile(`<a id="([^"]+)">`).FindAllStringSubmatch(page, -1) {
		all = append(all, m[1])
	}
	return all
}
