// Package compat checks that the relay binary still offers what each release did: commands, flags, variables, exit codes,
// JSON keys, routes, metrics and message headers. Additions pass.
//
// testdata has a file for each release in test/releases, recorded from its binary and never edited:
//
//	go test ./test/compat -binary /path/to/relay -record COMMIT
//
// packages_test.go does the same for the packages for Python and TypeScript, whose records are programs in testdata.
package compat

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/releases"
)

var (
	binary = flag.String("binary", "", "`path` of the relay to probe; default: build the working tree")
	record = flag.String("record", "", "write the binary's interface to testdata, as that of the release with this `commit`")
)

func TestMain(m *testing.M) { os.Exit(harness.Run(m)) }

func TestInterfaceOfReleases(t *testing.T) {
	path := *binary
	if path == "" {
		sandbox.Long(t)
		path = filepath.Join(t.TempDir(), "relay")
		if out, err := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-s", "-o", path, "../..").CombinedOutput(); err != nil {
			t.Fatalf("go build: %v\n%s", err, out)
		}
	}
	present := probe(t, path)
	if *record != "" {
		if err := os.WriteFile(filepath.Join("testdata", *record+".txt"), []byte(present.String()), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	for _, release := range releases.All() {
		text, err := os.ReadFile(filepath.Join("testdata", release.Commit+".txt"))
		if err != nil {
			t.Fatal(err)
		}
		for _, gone := range present.lacks(parseSurface(string(text))) {
			t.Errorf("release %s had %s", release.Version, gone)
		}
	}
}

func TestLacks(t *testing.T) {
	of := func(document string) surface {
		s := surface{}
		s.addJSON(t, "json", document)
		return s
	}
	release := parseSurface(of(`{"a": [{"n": 1}], "b": null}`).String())
	for document, want := range map[string][]string{
		`{"a": [{"n": 2, "new": 1}], "b": "known"}`: nil,
		`{"a": [{"n": null}], "b": null}`:           nil,
		`{"a": [{"n": "1"}], "b": null}`:            {"json: .a[].n=number"},
		`{"a": [{}], "n": 1, "b": null}`:            {"json: .a[].n=number"},
		`{"a": [{"n": 1}], "bb": null}`:             {"json: .b=null"},
	} {
		if got := of(document).lacks(release); !slices.Equal(got, want) {
			t.Errorf("%s lacks %q, want %q", document, got, want)
		}
	}
}
