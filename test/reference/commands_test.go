package reference

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// testCommand matches the command with which a package's comment ends if its tests are in other packages. The pattern
// has no parentheses and no subtests, so each part between two bars is a pattern by itself.
var testCommand = regexp.MustCompile(`\n\tgo test ((?:\./\S+ )+)-run '([^'()/]+)'\n$`)

// go test passes if its pattern selects nothing, so a renamed test would leave such a command silently useless.
func TestCommandsOfPackageCommentsSelectTests(t *testing.T) {
	t.Parallel()
	tests, comments := parseRepository(t)
	commands := 0
	for file, comment := range comments {
		if !strings.Contains(comment, "\tgo test ./") || !strings.Contains(comment, " -run ") {
			continue
		}
		commands++
		if err := checkTestCommand(comment, tests); err != nil {
			t.Errorf("%s: %v", file, err)
		}
	}
	if commands == 0 {
		t.Error("no package's comment has a command")
	}
}

func TestCheckOfATestCommand(t *testing.T) {
	t.Parallel()
	tests := map[string][]string{"a": {"TestPrune", "TestVerify"}, "b": {"TestAudit"}}
	for command, want := range map[string]string{
		"./a ./b -run 'Prune|Audit'":       "<nil>",
		"./a -run 'Prune|Audit'":           `"Audit" selects no test`,
		"./a -run 'Prune|'":                "the pattern has an empty alternative",
		"./a ./b -run 'Prune'":             "no test of ./b is selected",
		"./gone ./a -run 'Prune'":          "no test of ./gone is selected",
		"./a -run 'Test(Prune|Audit)'":     errNoTestCommand.Error(),
		"./a -run 'Prune'\n\nFurther text": errNoTestCommand.Error(),
	} {
		if got := fmt.Sprint(checkTestCommand("Package p.\n\n\tgo test "+command+"\n", tests)); got != want {
			t.Errorf("%s: got %s, want %s", command, got, want)
		}
	}
}

var errNoTestCommand = errors.New("the comment does not end with a line such as: go test ./test -run 'Prune|Retention'")

// checkTestCommand returns an error unless each alternative of the command's pattern selects a test, and each of its
// packages has a selected test. tests has the names of the tests by folder.
func checkTestCommand(comment string, tests map[string][]string) error {
	command := testCommand.FindStringSubmatch(comment)
	if command == nil {
		return errNoTestCommand
	}
	folders := strings.Fields(command[1])
	selectedIn := map[string]bool{}
	for alternative := range strings.SplitSeq(command[2], "|") {
		if alternative == "" {
			return errors.New("the pattern has an empty alternative")
		}
		pattern, err := regexp.Compile(alternative)
		if err != nil {
			return err
		}
		selects := false
		for _, folder := range folders {
			if slices.ContainsFunc(tests[filepath.Clean(folder)], pattern.MatchString) {
				selects = true
				selectedIn[folder] = true
			}
		}
		if !selects {
			return fmt.Errorf("%q selects no test", alternative)
		}
	}
	for _, folder := range folders {
		if !selectedIn[folder] {
			return fmt.Errorf("no test of %s is selected", folder)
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
