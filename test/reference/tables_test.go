package reference

import (
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// benchPage has the measured tables that docs/performance.md leaves out.
const benchPage = "test/bench/README.md"

var (
	// tableAndNextLine matches consecutive lines that begin with a pipe, and the line after them.
	tableAndNextLine = regexp.MustCompile(`(?m)((?:^ *\|.*\n)+)(.*)`)
	delimiterCell    = regexp.MustCompile(`^ *:?-+:? *$`)
)

// cells splits a row as GitHub does: also at a pipe inside a code span, unless it is escaped.
func cells(row string) []string {
	row = strings.ReplaceAll(strings.TrimSpace(row), `\|`, "")
	row = strings.TrimSuffix(strings.TrimPrefix(row, "|"), "|")
	return strings.Split(row, "|")
}

// checkTable returns why a table would not be rendered as its author meant it.
func checkTable(table, nextLine string) error {
	rows := slices.Collect(strings.Lines(table))
	if len(rows) < 3 {
		return errors.New("it needs a header, a delimiter row and a row")
	}
	header := cells(rows[0])
	for _, cell := range cells(rows[1]) {
		if !delimiterCell.MatchString(cell) {
			return errors.New("its second line is no delimiter row")
		}
	}
	for i, row := range rows {
		if n := len(cells(row)); n != len(header) {
			return fmt.Errorf("its line %d has %d cells, and its header %d", i+1, n, len(header))
		}
	}
	if nextLine != "" && !strings.HasPrefix(nextLine, "<!--") {
		return errors.New("the text after it needs a blank line, or it becomes a row")
	}
	return nil
}

func tableFaults(page string) (faults []string) {
	for _, m := range tableAndNextLine.FindAllStringSubmatch(withoutCode(page), -1) {
		if err := checkTable(m[1], m[2]); err != nil {
			header, _, _ := strings.Cut(m[1], "\n")
			faults = append(faults, fmt.Sprintf("the table %q is malformed: %v", header, err))
		}
	}
	return faults
}

func TestTableFaultsFindsDamage(t *testing.T) {
	t.Parallel()
	const head = "| | a |\n|---|---:|\n"
	for page, want := range map[string]string{
		head + "| x | 1 |\n":                       "",
		head + "| `x \\| y` | |\n<!-- end -->\n":   "",
		"```\n| no table |\n```\n":                 "",
		head + "| x | 1 | 2 |\n":                   "line 3 has 3 cells",
		head + "| `x | y` | 1 |\n":                 "line 3 has 3 cells",
		head + "| x | 1 |\nText.\n":                "needs a blank line",
		head + "| x | 1 |\n\n| y | 2 |\n":          "needs a header",
		"| | a | b |\n|---|---:|\n| y | 1 | 2 |\n": "line 2 has 2 cells",
		"| | a |\n| x | 1 |\n| y | 2 |\n":          "no delimiter row",
	} {
		got := strings.Join(tableFaults(page), "\n")
		if !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%q: got %q, want %q", page, got, want)
		}
	}
}

func TestManualHasWellFormedTables(t *testing.T) {
	t.Parallel()
	for _, page := range sources(t, func(name string) bool { return path.Ext(name) == ".md" }) {
		for _, fault := range tableFaults(read(t, page)) {
			t.Errorf("%s: %s", page, fault)
		}
	}
}

// The figures of the pages come from several machines.
func TestMeasuredTablesNameTheirProcessor(t *testing.T) {
	t.Parallel()
	processor := regexp.MustCompile(`Measured on \d+ cores of `)
	pages := read(t, "docs/performance.md") + read(t, benchPage)
	for _, section := range strings.Split(pages, "\n#")[1:] {
		// What stands before each table, back to the table or heading before it.
		introductions := tableAndNextLine.Split(section, -1)
		for _, text := range introductions[:len(introductions)-1] {
			if !processor.MatchString(text) {
				t.Errorf("no processor is named for the table after:%s", text)
			}
		}
	}
}
