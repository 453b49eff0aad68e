package compose_test

import (
	"debug/buildinfo"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const (
	noticesScript = "deploy/notices.sh"
	noticesFile   = "/out/THIRD_PARTY_NOTICES"
)

// notices runs the Dockerfile's line for the notices, and compares them with the modules that the linker has recorded in the binary.
func notices(t *testing.T, binary string) {
	goRoot := strings.TrimSpace(output(t, "go", []string{"env", "GOROOT"}, nil))
	if _, err := os.Stat(filepath.Join(goRoot, "LICENSE")); err != nil {
		t.Skipf("releases are built with the Go of go.dev, and this package of Go has moved its licence: %v", err)
	}
	file := filepath.Join(t.TempDir(), "notices")
	output(t, "sh", []string{"-c", strings.Replace(runLine(t, noticesScript), noticesFile, file, 1)}, nil)
	content, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	text := string(content)
	info, err := buildinfo.ReadFile(binary)
	if err != nil {
		t.Fatal(err)
	}
	linked := map[string]bool{"Go " + info.GoVersion: true}
	for _, m := range info.Deps {
		linked[m.Path+" "+m.Version] = true
	}
	named := map[string]bool{}
	for _, title := range regexp.MustCompile(`(?m)^======== (.*): `).FindAllStringSubmatch(text, -1) {
		if named[title[1]] = true; !linked[title[1]] {
			t.Errorf("the binary does not contain %s", title[1])
		}
	}
	for m := range linked {
		if !named[m] {
			t.Errorf("the notices lack %s", m)
		}
	}
	// A licence, a notice, and the licence of code that a module has copied.
	for _, sample := range [][2]string{
		{"github.com/jackc/pgx/v5", "LICENSE"},
		{"github.com/prometheus/client_golang", "NOTICE"},
		{"github.com/prometheus/client_golang", "internal/github.com/golang/gddo/LICENSE"},
	} {
		folder := strings.TrimSpace(output(t, "go", []string{"list", "-m", "-f", "{{.Dir}}", sample[0]}, nil))
		if want, err := os.ReadFile(filepath.Join(folder, sample[1])); err != nil || !strings.Contains(text, string(want)) {
			t.Errorf("the notices lack the text of %s: %v", sample, err)
		}
	}
}
