package reference

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// testCommand matches the command with which a package's comment names the other folders that have its tests.
var testCommand = regexp.MustCompile(`(?m)^\tgo test (\./.*)$`)

// go test passes in a folder without tests, so a move would leave such a command silently useless.
func TestCommandsOfPackageCommentsSelectTests(t *testing.T) {
	t.Parallel()
	tests, comments := parseRepository(t)
	commands := 0
	for file, comment := range comments {
		command := testCommand.FindStringSubmatch(comment)
		if command == nil || strings.HasPrefix(file, "test/") { // those explain their own flags
			continue
		}
		commands++
		if err := checkTestCommand(command[1], tests); err != nil {
			t.Errorf("%s: %v", file, err)
		}
	}
	if commands == 0 {
		t.Error("no package's comment has a command")
	}
}

func TestCheckOfATestCommand(t *testing.T) {
	t.Parallel()
	tests := map[string][]string{"a": {"TestPrune"}, "b": {"TestAudit"}}
	for arguments, want := range map[string]string{
		"./a ./b":        "<nil>",
		"./a ./gone":     "./gone is no folder with tests",
		"./a -run Prune": "-run is no folder with tests",
	} {
		if got := fmt.Sprint(checkTestCommand(arguments, tests)); got != want {
			t.Errorf("%s: got %s, want %s", arguments, got, want)
		}
	}
}

// checkTestCommand returns an error unless each argument of go test is a folder with tests. tests has their names by folder.
func checkTestCommand(arguments string, tests map[string][]string) error {
	for folder := range strings.FieldsSeq(arguments) {
		if len(tests[filepath.Clean(folder)]) == 0 {
			return fmt.Errorf("%s is no folder with tests", folder)
		}
	}
	return nil
}

// parseRepository returns the names of the tests by folder, and the packages' comments by file. It compiles nothing.
func parseRepository(t *testing.T) (tests map[string][]string, comments map[string]string) {
	t.Helper()
	tests = map[string][]string{}
	comments = map[string]string{}
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name, err := filepath.Rel(root, path)
		if err != nil {
			return err
		}
		ignoredByGo := entry.Name() == "testdata" || strings.HasPrefix(entry.Name(), ".")
		switch {
		case entry.IsDir() && ignoredByGo && name != ".":
			return fs.SkipDir
		case strings.HasSuffix(name, "_test.go"):
			names, err := testsIn(path)
			folder := filepath.Dir(name)
			tests[folder] = append(tests[folder], names...)
			return err
		case strings.HasSuffix(name, ".go"):
			file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.PackageClauseOnly|parser.ParseComments)
			if err != nil {
				return err
			}
			comments[name] = file.Doc.Text()
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return tests, comments
}

// testsIn returns the names of a file's tests.
func testsIn(path string) (names []string, err error) {
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	for _, declaration := range file.Decls {
		function, ok := declaration.(*ast.FuncDecl)
		if !ok || function.Recv != nil {
			continue
		}
		if name := function.Name.Name; strings.HasPrefix(name, "Test") && name != "TestMain" {
			names = append(names, name)
		}
	}
	return names, nil
}
