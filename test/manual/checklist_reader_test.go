package manual

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/reference"
)

// section returns the text from the heading that contains these words to the next heading of the second level.
func section(t *testing.T, page, heading string) string {
	t.Helper()
	at := regexp.MustCompile(`(?m)^##+ .*` + regexp.QuoteMeta(heading) + `.*$`).FindStringIndex(page)
	if at == nil {
		t.Fatalf("the page has no heading with %q", heading)
	}
	text, _, _ := strings.Cut(page[at[1]:], "\n## ")
	return text
}

// open turns to a section of the manual, from which next, quoted and sqlBlock then read.
func (g *guide) open(page, heading string) {
	g.t.Helper()
	g.rest = section(g.t, reference.ManualPage(g.t, page), heading)
}

func (p *production) openChecklist(heading string) {
	p.t.Helper()
	p.rest = section(p.t, p.page, heading)
}

// checklistStep returns another reader of a step, so that a procedure which repeats it keeps its place on its own page.
func (p *production) checklistStep(heading string) *guide {
	p.t.Helper()
	return &guide{t: p.t, rest: section(p.t, p.page, heading)}
}

// quoted reads on to the next code span that begins so, and returns its text.
func (g *guide) quoted(prefix string) string {
	g.t.Helper()
	_, after, found := strings.Cut(g.rest, "`"+prefix)
	if !found {
		g.t.Fatalf("the section has no further code span that begins with %q", prefix)
	}
	span, after, _ := strings.Cut(after, "`")
	g.rest = after
	return prefix + span
}

// block reads on to the next code block of a language, and returns its text.
func (g *guide) block(language string) string {
	g.t.Helper()
	for _, block := range reference.Blocks(g.rest) {
		if block.Language == language {
			g.rest = g.rest[block.End:]
			return block.Text
		}
	}
	g.t.Fatalf("the section has no further block of %s", language)
	return ""
}

// sqlBlock reads on to the page's next block of SQL, which has one statement on each line.
func (g *guide) sqlBlock() (statements []string) {
	g.t.Helper()
	return strings.Split(g.block("sql"), "\n")
}

// psqlInput reads on to the next shell block, and returns the SQL that it gives to psql.
func (g *guide) psqlInput() string {
	g.t.Helper()
	return reference.HereDocuments(g.block("sh"))[0]
}

// checklistPermissions returns the NATS permissions of relay, the consumer and the watcher, in that order.
func checklistPermissions(t *testing.T, names reference.Names) []string {
	t.Helper()
	return reference.HereDocuments(section(t, reference.Checklist(t, names), "Configure NATS"))
}

// tableGrants returns a text's grants on tables and sequences, without quotes and without the schema public.
func tableGrants(text string) []string {
	grants := reference.Grants(strings.NewReplacer(`"public".`, "", `"`, "").Replace(text))
	return slices.DeleteFunc(grants, func(grant string) bool {
		return !strings.Contains(grant, " ON ") || regexp.MustCompile(` ON (SCHEMA|DATABASE) `).MatchString(grant)
	})
}

// execAt runs statements on a connection of their own.
func (g *guide) execAt(url string, statements ...string) {
	g.t.Helper()
	conn := sandbox.Connect(g.t, url)
	defer conn.Close(g.t.Context())
	for _, sql := range statements {
		if _, err := conn.Exec(g.t.Context(), sql); err != nil {
			g.t.Fatalf("%s: %v", sql, err)
		}
	}
}

func (g *guide) exec(sql string) {
	g.t.Helper()
	if _, err := g.pool.Exec(g.t.Context(), sql); err != nil {
		g.t.Fatalf("%s: %v", sql, err)
	}
}

func (g *guide) succeeds(line string) (output string) {
	g.t.Helper()
	code, output := g.run(line)
	if code != 0 {
		g.t.Fatalf("%s exits with %d", line, code)
	}
	return output
}

// doctorCheck is a line of doctor's report.
type doctorCheck struct{ Status, Code, Text, Fix string }

// complaints returns the checks that are not ok, of a doctor with these flags.
func (g *guide) complaints(flags ...string) (checks []doctorCheck) {
	g.t.Helper()
	var report struct{ Checks []doctorCheck }
	_, output := g.run("relay doctor --json " + strings.Join(flags, " "))
	g.must(json.NewDecoder(strings.NewReader(output)).Decode(&report))
	if len(report.Checks) == 0 {
		g.t.Fatal("doctor has checked nothing")
	}
	for _, check := range report.Checks {
		if check.Status != "ok" {
			checks = append(checks, check)
		}
	}
	return checks
}

// warnings returns the codes of the complaints.
func (g *guide) warnings() (codes []string) {
	g.t.Helper()
	for _, check := range g.complaints() {
		codes = append(codes, check.Code)
	}
	return codes
}

// repairs runs a page's relay repair, and answers its question. Under a confirm delay, each of its waits lasts to the limit.
func (g *guide) repairs(line string) (output string) {
	g.t.Helper()
	return g.succeeds(line + " --yes --wait=" + sandbox.Stretch(2*time.Second).String())
}
