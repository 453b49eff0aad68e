package checkup

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/text/human"
)

// doctorWidth is the width of doctor's text. Lines to type are never broken.
const doctorWidth = 80

// PrintDoctor writes the report for people: the checks of each server, one a line, each with its fix below. On a
// terminal, where the beginning scrolls away, the checks that need attention come last.
func PrintDoctor(w io.Writer, p human.OutputStyle, c servers.Config, r *DoctorReport) error {
	first, last := r.Checks, []DoctorCheck(nil)
	if p.Width > 0 {
		first, last = byUrgency(r.Checks)
	}
	headings := doctorHeadings(c, r.guessed)
	text := textOfChecks(p, headings, first)
	if len(last) > 0 {
		text += p.Paint(human.Yellow, "Needs attention:") + "\n\n" + textOfChecks(p, headings, last)
	}
	_, err := io.WriteString(w, p.Flow(text+doctorSummary(r)+"\n"+doctorClosing(c, r)))
	return err
}

// byUrgency splits the checks into those that passed and the others, among which the failures come last. The order is
// otherwise kept, since one fix can depend on an earlier one.
func byUrgency(checks []DoctorCheck) (passed, others []DoctorCheck) {
	var failed []DoctorCheck
	for _, check := range checks {
		switch check.Level {
		case finding.OK:
			passed = append(passed, check)
		case finding.Unknown, finding.Warn:
			others = append(others, check)
		default:
			failed = append(failed, check)
		}
	}
	return passed, append(others, failed...)
}

// textOfChecks writes checks under the headings of their servers, and an empty line after them.
func textOfChecks(p human.OutputStyle, headings map[string]string, checks []DoctorCheck) string {
	if len(checks) == 0 {
		return ""
	}
	nameWidth := 0
	for _, check := range checks {
		nameWidth = max(nameWidth, len(check.About))
	}
	b := &strings.Builder{}
	server := ""
	for i, check := range checks {
		if check.Server != server {
			if server != "" {
				b.WriteByte('\n')
			}
			server = check.Server
			b.WriteString(headings[server] + "\n")
		}
		b.WriteString(checkText(p, check, nameWidth))
		if i+1 < len(checks) && checks[i+1].Fix == check.Fix {
			continue // the next check prints the same fix
		}
		for _, line := range human.Lines(check.Fix) {
			b.WriteString("        " + line + "\n")
		}
	}
	return b.String() + "\n"
}

// checkText returns a check's level, its name in a column of nameWidth, and its text, which is wrapped beside them.
func checkText(p human.OutputStyle, check DoctorCheck, nameWidth int) string {
	name := fmt.Sprintf("  %-*s  ", nameWidth, check.About)
	indent := len("  FAIL") + len(name)
	width := min(doctorWidth, cmp.Or(p.Width, doctorWidth))
	lines := human.Wrap(check.Text, width-indent)
	return "  " + mark(p, check.Level) + name + strings.Join(lines, "\n"+strings.Repeat(" ", indent)) + "\n"
}

// doctorHeadings returns the heading of each server. They name no guess.
func doctorHeadings(c servers.Config, guessed Guessed) map[string]string {
	nats := "NATS " + c.NATS.Servers()
	if !guessed.Stream {
		nats += ", stream " + c.Stream
	}
	if !guessed.Subject {
		nats += ", subject " + c.Subject.String()
	}
	postgres := fmt.Sprintf("PostgreSQL %s, slot %s", c.Where(), c.Slot.Slot)
	if !guessed.Tables {
		postgres += ", table " + c.Slot.TableNames()
	}
	return map[string]string{onPostgres: postgres, onNATS: nats}
}

// mark writes a level in four characters.
func mark(p human.OutputStyle, level finding.Level) string {
	switch level {
	case finding.OK:
		return p.Paint(human.Green, "ok  ")
	case finding.Unknown:
		return p.Paint(human.Yellow, "?   ")
	case finding.Warn:
		return p.Paint(human.Yellow, "warn")
	default:
		return p.Paint(human.Red, "FAIL")
	}
}

// doctorSummary says how many checks have each level, and whether a relay can run.
func doctorSummary(r *DoctorReport) string {
	n := map[finding.Level]int{}
	for _, check := range r.Checks {
		n[check.Level]++
	}
	parts := []string{fmt.Sprintf("%d ok", n[finding.OK])}
	if warn := n[finding.Warn]; warn > 0 {
		parts = append(parts, human.Plural(warn, "warning", "warnings"))
	}
	if unknown := n[finding.Unknown]; unknown > 0 {
		parts = append(parts, fmt.Sprintf("%d not checked", unknown))
	}
	verdict := "the relay can run"
	command := "relay doctor"
	if r.production {
		command += " --production"
	}
	if fail := n[finding.Fail]; fail > 0 {
		parts = append(parts, fmt.Sprintf("%d failed", fail))
		verdict = "fix what failed, then run " + command + " again"
	}
	return strings.Join(parts, ", ") + ": " + verdict
}

// doctorClosing says what the report leaves out: the parts of the production checklist that doctor cannot see, or that
// --production would find more.
func doctorClosing(c servers.Config, r *DoctorReport) string {
	switch {
	case r.production:
		return "\nCheck these yourself, as docs/production.md says; doctor has not checked them:\n" +
			"  - " + strings.Join(r.NotChecked, "\n  - ") + "\n"
	case r.missesChecklist:
		return "\nThe production checklist asks for more, which this command shows:\n" +
			"  " + c.Typed("relay doctor --production") + "\n"
	}
	return ""
}
