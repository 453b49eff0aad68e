package commands

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/relay/relay/docs"
	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/health/monitor"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/text/runbook"
	"github.com/relay/relay/internal/workflow"
	"github.com/relay/relay/outbox"
)

// runbookFile is the runbook as the log names it.
const runbookFile = "docs/runbook.md"

// Every warning and error that a relay can log has a code, by which its reader finds the runbook.
func TestLogHasCodes(t *testing.T) {
	t.Parallel()
	told := 0
	for file, syntax := range program(t) {
		ast.Inspect(syntax, func(n ast.Node) bool {
			if message, coded, is := logged(n); is {
				told++
				if !coded {
					t.Errorf("%s: %q is logged without a code", file, message)
				}
			}
			return true
		})
	}
	if told < 15 {
		t.Errorf("only %d messages were found: is the search broken?", told)
	}
}

// The list of codes has none that relay never uses.
func TestEveryCodeIsUsed(t *testing.T) {
	t.Parallel()
	used := map[string]bool{}
	for _, syntax := range program(t) {
		ast.Inspect(syntax, func(n ast.Node) bool {
			if s, is := n.(*ast.SelectorExpr); is {
				if x, is := s.X.(*ast.Ident); is && x.Name == "finding" {
					used[s.Sel.Name] = true
				}
			}
			return true
		})
	}
	for name, code := range codes(t) {
		if !used[name] {
			t.Errorf("nothing uses %s (%s)", name, code)
		}
	}
}

// logged returns the text of a call like log.Warn("text", ...), and whether it has a code. One whose attributes are
// made elsewhere has.
func logged(n ast.Node) (message string, coded, is bool) {
	call, is := n.(*ast.CallExpr)
	if !is || len(call.Args) == 0 {
		return "", false, false
	}
	method, is := call.Fun.(*ast.SelectorExpr)
	if !is || (method.Sel.Name != "Warn" && method.Sel.Name != "Error") {
		return "", false, false
	}
	text, is := call.Args[0].(*ast.BasicLit)
	if !is || text.Kind != token.STRING {
		return "", false, false
	}
	coded = call.Ellipsis.IsValid()
	for _, arg := range call.Args[1:] {
		literal, is := arg.(*ast.BasicLit)
		coded = coded || is && literal.Value == `"code"`
	}
	return text.Value, coded, true
}

// program parses the sources of the relay command. The library for consumers is not a part of it.
func program(t *testing.T) map[string]*ast.File {
	t.Helper()
	files := map[string]*ast.File{}
	for _, pattern := range []string{"*/*.go", "internal/*/*.go", "internal/*/*/*.go"} {
		all, err := filepath.Glob("../../" + pattern)
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range all {
			folder := filepath.Base(filepath.Dir(file))
			ofAnotherProgram := slices.Contains([]string{"demo", "inbox", "inboxdb", "sandbox", "test"}, folder)
			if strings.HasSuffix(file, "_test.go") || ofAnotherProgram {
				continue
			}
			if files[file], err = parser.ParseFile(token.NewFileSet(), file, nil, 0); err != nil {
				t.Fatal(err)
			}
		}
	}
	return files
}

// codes returns the list of codes: the name of each constant, and its value.
func codes(t *testing.T) map[string]string {
	t.Helper()
	syntax, err := parser.ParseFile(token.NewFileSet(), "../../finding/codes.go", nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	all := map[string]string{}
	ast.Inspect(syntax, func(n ast.Node) bool {
		if c, is := n.(*ast.ValueSpec); is && len(c.Values) == 1 {
			if value, is := c.Values[0].(*ast.BasicLit); is {
				all[c.Names[0].Name] = strings.Trim(value.Value, `"`)
			}
		}
		return true
	})
	if len(all) < 90 {
		t.Fatalf("only %d codes were found: is the search broken?", len(all))
	}
	return all
}

// runbookAnchors are the runbook's headings as links name them.
func runbookAnchors(t *testing.T) map[string]bool {
	t.Helper()
	text, err := os.ReadFile("../../" + runbookFile)
	if err != nil {
		t.Fatal(err)
	}
	anchors := map[string]bool{}
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, "#") {
			title := strings.ToLower(strings.TrimSpace(strings.TrimLeft(line, "#")))
			anchors[strings.ReplaceAll(regexp.MustCompile(`[^a-z0-9 _-]`).ReplaceAllString(title, ""), " ", "-")] = true
		}
	}
	return anchors
}

// Each code is explained under its own name, and has a section that is there.
func TestRunbookHasEveryCode(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../../" + runbookFile)
	if err != nil {
		t.Fatal(err)
	}
	anchors := runbookAnchors(t)
	for _, code := range codes(t) {
		if section := finding.Code(code).Section(); !anchors[section] {
			t.Errorf("%s has no section %s, which is that of %s", runbookFile, section, code)
		}
		if !strings.Contains(string(text), "`"+code+"`") {
			t.Errorf("%s does not explain %s", runbookFile, code)
		}
	}
	for code := range exitTable + 1 {
		if section := fmt.Sprintf("exit-%d", code); !anchors[section] {
			t.Errorf("%s has no section %s", runbookFile, section)
		}
	}
}

// relay explain must not lead its reader to a section that does not mention the reader's code.
func TestRunbookSectionsLeaveNoCodeOut(t *testing.T) {
	t.Parallel()
	for _, code := range codes(t) {
		section := finding.Code(code).Section()
		if !strings.Contains(docs.Section(section), "`"+code+"`") {
			t.Errorf("section %s does not explain %s", section, code)
		}
	}
}

// relay explain has each code, and helps with one that is misspelt.
func TestExplain(t *testing.T) {
	t.Parallel()
	for _, code := range codes(t) {
		if got := relay(t, nil, "explain "+code); got.code != exitOK || len(got.stdout) < 40 || got.stderr != "" {
			t.Errorf("%s: %+v", code, got)
		}
	}
	for code, want := range map[string]string{
		"leader_not_ready": "### Stalled", "table_not_published": "## Table or publication", "slot_gap": "slot_gap: Events may be missing",
		runbookFile + "#exit-2": "### Exit 2", "no_leader": "\nTerms:\n- leader: the relay that holds",
	} {
		if got := relay(t, nil, "explain "+code); !strings.Contains(got.stdout, want) {
			t.Errorf("%s: %+v", code, got)
		}
	}
	if got := relay(t, nil, "explain slot_danger"); !strings.Contains(got.stdout, "### Slot danger") || strings.Contains(got.stdout, "### WAL held") {
		t.Errorf("%+v", got)
	}
	if got := relay(t, nil, "explain "+outbox.CheckName); !strings.Contains(got.stdout, "relay doctor --check-function") {
		t.Errorf("%+v", got)
	}
	for _, wrong := range []string{"explain", "explain slot_dangr", "explain slot_danger slot_lost"} {
		if got := relay(t, nil, wrong); got.code != exitUsage || !strings.Contains(got.stderr, "relay explain slot_danger") {
			t.Errorf("relay %s: %+v", wrong, got)
		}
	}
}

// Whatever relay explain refers to, a reader can open: a section by the printed line or by its title, and a page by its address.
func TestExplainLeadsOn(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	heading := regexp.MustCompile(`(?m)^#+ (.+)$`)
	explain := func(name string) (text string, titles []string) {
		got := relay(t, nil, "", append([]string{"explain"}, strings.Fields(name)...)...)
		if got.code != exitOK {
			t.Errorf("relay explain %s: %+v", name, got)
		}
		for _, m := range heading.FindAllStringSubmatch(got.stdout, -1) {
			titles = append(titles, m[1])
		}
		return got.stdout, titles
	}
	var sections []string
	for _, m := range heading.FindAllStringSubmatch(docs.Runbook, -1) {
		sections = append(sections, m[1])
		if _, titles := explain(m[1]); !slices.Contains(titles, m[1]) {
			t.Errorf("relay explain %s prints %q", m[1], titles)
		}
	}
	see, emphasis := regexp.MustCompile(`(?m)^see: relay explain (.+)$`), regexp.MustCompile(`[^*]\*([^*\n]+)\*`)
	link := regexp.MustCompile(`\]\(([^#)]*)`)
	for _, name := range runbook.Names() {
		text, reachable := explain(name)
		for _, m := range see.FindAllStringSubmatch(text, -1) {
			_, titles := explain(m[1])
			reachable = append(reachable, titles...)
		}
		for _, m := range emphasis.FindAllStringSubmatch(text, -1) {
			if slices.Contains(sections, m[1]) && !slices.Contains(reachable, m[1]) {
				t.Errorf("%s refers to %q, and neither prints it nor says how to", name, m[1])
			}
		}
		for _, m := range link.FindAllStringSubmatch(text, -1) {
			file, found := strings.CutPrefix(m[1], "https://github.com/relay/relay/blob/main/")
			if _, err := os.Stat("../../" + file); !found || err != nil {
				t.Errorf("%s links to %q", name, m[1])
			}
		}
	}
}

// alertLinks returns the runbook_url of each shipped alert, by the alert's name.
func alertLinks(t *testing.T) map[string]string {
	t.Helper()
	rule := regexp.MustCompile(`(?s)- alert: (\w+).*?runbook_url: (\S+)`)
	links := map[string]string{}
	for _, file := range []string{"relay.rules.yml", "inbox.rules.yml", "watch.rules.yml"} {
		text, err := os.ReadFile("../../deploy/prometheus/" + file)
		alerts := rule.FindAllStringSubmatch(string(text), -1)
		if err != nil || len(alerts) == 0 {
			t.Fatalf("%s has no alerts: %v", file, err)
		}
		for _, alert := range alerts {
			links[alert[1]] = alert[2]
		}
	}
	return links
}

// An alert's name prints the section to which its rule links.
func TestExplainTakesAlerts(t *testing.T) {
	t.Parallel()
	for alert, want := range alertLinks(t) {
		if _, anchor, found := strings.Cut(want, runbookFile+"#"); found {
			want, _, _ = strings.Cut(docs.Section(anchor), "\n")
		}
		if got := relay(t, nil, "explain "+alert); want == "" || !strings.Contains(got.stdout, want) {
			t.Errorf("%s does not lead to %q: %+v", alert, want, got)
		}
	}
}

// An operator reads the answer during an incident. Only a procedure may be longer, because it needs all its steps.
func TestExplainIsShort(t *testing.T) {
	t.Parallel()
	const mostWords = 800
	names := slices.Collect(maps.Values(codes(t)))
	names = slices.AppendSeq(names, maps.Keys(alertLinks(t)))
	for _, name := range names {
		text := relay(t, nil, "explain "+name).stdout
		words := len(strings.Fields(text))
		if words == 0 || words > mostWords && !isOneProcedure(text) {
			t.Errorf("relay explain %s prints %d words, want 1 to %d", name, words, mostWords)
		}
	}
}

// isOneProcedure reports whether a single numbered list has at least three quarters of a text's words.
func isOneProcedure(text string) bool {
	numberedList := regexp.MustCompile(`(?m)^ *1\. .*\n(?:(?: *\d+\. .*| {3,}.*|)\n)*`)
	lists := numberedList.FindAllString(text, -1)
	if len(lists) != 1 {
		return false
	}
	return 4*len(strings.Fields(lists[0])) >= 3*len(strings.Fields(text))
}

// What the dashboard and the alerts ask for is what a relay tells.
func TestDeployedMetrics(t *testing.T) {
	t.Parallel()
	m := monitor.New(monitor.Facts{}, slog.New(slog.DiscardHandler)).Metrics
	workflow.RegisterMetrics(m.Registry)
	there := metricNames(t, m.Registry)
	asked := 0
	err := filepath.WalkDir("../../deploy", func(path string, d fs.DirEntry, err error) error {
		if err != nil || (!strings.HasSuffix(path, ".json") && !strings.HasSuffix(path, ".rules.yml")) {
			return err
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		for _, name := range regexp.MustCompile(`\brelay_[a-z0-9_]+\b`).FindAllString(string(text), -1) {
			asked++
			if !there[name] {
				t.Errorf("%s: a relay has no metric %s", path, name)
			}
		}
		return nil
	})
	if err != nil || asked < 40 {
		t.Errorf("%d names, %v", asked, err)
	}
}

func metricNames(t *testing.T, g prometheus.Gatherer) map[string]bool {
	t.Helper()
	families, err := g.Gather()
	if err != nil {
		t.Fatal(err)
	}
	names := map[string]bool{}
	for _, f := range families {
		names[f.GetName()] = true
		if f.GetType().String() == "HISTOGRAM" {
			for _, part := range []string{"_bucket", "_sum", "_count"} {
				names[f.GetName()+part] = true
			}
		}
	}
	return names
}

func TestExplainTakesATitleInTheSingular(t *testing.T) {
	t.Parallel()
	shows(t, relay(t, nil, "explain", "dead letter"), "Dead letters", "relay inbox retry")
}
