// Package mutant builds relays and tests with deliberate bugs, to show that the tests find them. Each bug is a file: a
// description, then exact replacements in the sources. The sources do not change: the compiler gets changed copies in
// their place (go build -overlay).
package mutant

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// Mutant is a deliberate bug: a list of exact replacements in the sources.
type Mutant struct {
	Name    string
	About   string // the description
	changes []change
}

type change struct{ file, old, new string }

// The marks in a mutant's file. The text before the first mark is the description.
const (
	markFile = "=== "
	markOld  = "--- old\n"
	markNew  = "--- new\n"
)

// Folder has the mutants' files, relative to the repository.
const Folder = "test/sim/testdata/mutants"

// parse parses a mutant's file.
func parse(name, text string) (Mutant, error) {
	about, rest, ok := strings.Cut(text, "\n"+markFile)
	m := Mutant{Name: name, About: strings.Join(strings.Fields(about), " ")}
	for ok {
		var section string
		section, rest, ok = strings.Cut(rest, "\n"+markFile)
		file, body, _ := strings.Cut(section, "\n")
		before, after, found := strings.Cut(strings.TrimPrefix(body, markOld), markNew)
		if !found || !strings.HasPrefix(body, markOld) {
			return m, fmt.Errorf("mutant %s: %s: expected %q and %q", name, file, markOld, markNew)
		}
		m.changes = append(m.changes, change{file: file, old: strings.TrimSuffix(before, "\n"), new: strings.TrimSuffix(after, "\n")})
	}
	if len(m.changes) == 0 {
		return m, fmt.Errorf("mutant %s changes nothing", name)
	}
	return m, nil
}

// Read returns all mutants of a repository, or those with the given names. An unknown name is an error.
func Read(root string, names ...string) ([]Mutant, error) {
	return ReadDir(filepath.Join(root, Folder), names...)
}

// ReadDir is like Read, for the mutants in dir.
func ReadDir(dir string, names ...string) ([]Mutant, error) {
	paths, err := filepath.Glob(filepath.Join(dir, "*.txt"))
	if err != nil {
		return nil, err
	}
	var all []Mutant
	for _, path := range paths {
		b, err := os.ReadFile(path) //nolint:gosec // of the repository
		if err != nil {
			return nil, err
		}
		m, err := parse(strings.TrimSuffix(filepath.Base(path), ".txt"), string(b))
		if err != nil {
			return nil, err
		}
		all = append(all, m)
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("no mutants in %s: run this inside the repository", dir)
	}
	if len(names) == 0 {
		return all, nil
	}
	var chosen []Mutant
	for _, name := range names {
		i := slices.IndexFunc(all, func(m Mutant) bool { return m.Name == name })
		if i < 0 {
			return nil, fmt.Errorf("mutant %q: not found in %s", name, dir)
		}
		chosen = append(chosen, all[i])
	}
	return chosen, nil
}

// apply returns the changed files by path. Each text to replace must occur exactly once. Otherwise the sources have
// changed, and the mutant must be adapted. A change without such a text adds a file.
func (m Mutant) apply(root string) (map[string]string, error) {
	files := map[string]string{}
	for _, c := range m.changes {
		path := filepath.Join(root, c.file)
		text, changed := files[path]
		if c.old == "" {
			files[path] = c.new
			continue
		}
		if !changed {
			b, err := os.ReadFile(path) //nolint:gosec // of the repository
			if err != nil {
				return nil, fmt.Errorf("mutant %s: %w", m.Name, err)
			}
			text = string(b)
		}
		if n := strings.Count(text, c.old); n != 1 {
			return nil, fmt.Errorf("mutant %s: %s has this text %d times instead of once:\n%s", m.Name, c.file, n, c.old)
		}
		files[path] = strings.Replace(text, c.old, c.new, 1)
	}
	return files, nil
}

// Build compiles a package of the repository with the mutant, into dir, and returns the path of the program.
func (m Mutant) Build(ctx context.Context, root, dir, pkg string) (string, error) {
	return m.compile(ctx, root, dir, pkg, "build")
}

// BuildTests is like Build, for the program that runs the package's tests.
func (m Mutant) BuildTests(ctx context.Context, root, dir, pkg string) (string, error) {
	return m.compile(ctx, root, dir, pkg, "test", "-c", "-vet=off")
}

// compile runs a command of the go tool that writes a program.
func (m Mutant) compile(ctx context.Context, root, dir, pkg string, command ...string) (string, error) {
	files, err := m.apply(root)
	if err != nil {
		return "", err
	}
	replace := map[string]string{}
	for path, text := range files {
		other := filepath.Join(dir, m.Name+"-"+filepath.Base(filepath.Dir(path))+"-"+filepath.Base(path))
		if err := os.WriteFile(other, []byte(text), 0o600); err != nil {
			return "", err
		}
		replace[path] = other
	}
	b, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	overlay, program := filepath.Join(dir, m.Name+".json"), filepath.Join(dir, m.Name)
	if err := os.WriteFile(overlay, b, 0o600); err != nil {
		return "", err
	}
	args := slices.Concat(command, []string{"-ldflags=-s", "-overlay", overlay, "-o", program, pkg})
	cmd := exec.CommandContext(ctx, "go", args...) //nolint:gosec // our own paths
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build mutant %s: %w\n%s", m.Name, err, out)
	}
	return program, nil
}

// Repository returns the root of the repository that contains the working folder.
func Repository(ctx context.Context) (string, error) {
	out, err := exec.CommandContext(ctx, "go", "env", "GOMOD").Output()
	if err != nil {
		return "", fmt.Errorf("find the repository: %w", err)
	}
	return filepath.Dir(strings.TrimSpace(string(out))), nil
}
