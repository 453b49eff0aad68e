package mutant

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// WithConstants returns a variant of the sources under root in which constants have other values, so that a test reaches in
// seconds what takes an installation months. A key is a package's folder and a name, such as "internal/evidence/ledger.segmentChunks",
// and its value is a Go expression. The constants are found by name, so one table serves several releases.
// A constant that was renamed has all its names in the key, separated by "|".
func WithConstants(root, name string, values map[string]string) (Mutant, error) {
	m := Mutant{Name: name}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		folder, names, _ := strings.Cut(key, ".")
		file, old, err := findConstant(filepath.Join(root, folder), strings.Split(names, "|"))
		if err != nil {
			return m, fmt.Errorf("mutant %s: %w", name, err)
		}
		constant := strings.Fields(old)[0]
		m.changes = append(m.changes, change{file: filepath.Join(folder, file), old: old, new: constant + " = " + values[key]})
	}
	return m, nil
}

// findConstant returns the file of a package that declares a constant by one of its names, and the text of the
// declaration, which begins with that name.
func findConstant(dir string, names []string) (file, declaration string, err error) {
	paths, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil {
		return "", "", err
	}
	for _, path := range paths {
		text, err := os.ReadFile(path) //nolint:gosec // of the repository
		if err != nil {
			return "", "", err
		}
		parsed, err := parser.ParseFile(token.NewFileSet(), path, text, parser.SkipObjectResolution)
		if err != nil {
			return "", "", err
		}
		if spec := constantIn(parsed, names); spec != nil {
			return filepath.Base(path), string(text[spec.Pos()-parsed.FileStart : spec.End()-parsed.FileStart]), nil
		}
	}
	return "", "", fmt.Errorf("%s has no constant %s", dir, strings.Join(names, " or "))
}

func constantIn(file *ast.File, names []string) *ast.ValueSpec {
	for _, decl := range file.Decls {
		group, ok := decl.(*ast.GenDecl)
		if !ok || group.Tok != token.CONST {
			continue
		}
		for _, spec := range group.Specs {
			if value := spec.(*ast.ValueSpec); len(value.Names) == 1 && slices.Contains(names, value.Names[0].Name) {
				return value
			}
		}
	}
	return nil
}
