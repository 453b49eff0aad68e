package app

import (
	"strings"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/internal/text/human"
)

// nextText tells what to type after a repair. A printed repair repeats --only, so it could not send the missing events
// that this condition has left out.
func (r *repair) nextText(report *balance.Report) string {
	if r.Only != "" && report.Counts[balance.Missing] > 0 {
		return "  to send all missing events, run the same command without --only\n" + r.openText(report)
	}
	return nextStepText(r.c, report) + r.openText(report)
}

// openText tells what to do about the faults that the repair has left.
func (r *repair) openText(report *balance.Report) string {
	if r.Only == "" {
		return openText(r.c, report, sendOrAbandonText(r.c))
	}
	const intro = "  unknown and earlier events remain; if you send them, consumers get a duplicate of each that was in fact delivered\n"
	return openText(r.c, report, intro+r.limitedChoiceText())
}

// noteText tells what remains after a repair: a result that the role could not record, or pre-existing rows.
func (r *repair) noteText(report *balance.Report) string {
	if report.NoteSQL != "" { // set if the role could not record that nothing is missing
		return "  this role cannot record the result, so relay status may still warn\n" + r.c.next("relay doctor  # prints the GRANT")
	}
	earlier := report.Counts[balance.Earlier]
	if earlier == 0 {
		return ""
	}
	text := "  " + human.Plural(int(earlier), "row is", "rows are") + " from before relay's service, and retention keeps them\n" + sendEarlierText
	if r.Only != "" {
		return text + "\n" + r.limitedChoiceText()
	}
	abandon := "then abandon the others"
	if report.Count(balance.Unknown) > 0 {
		abandon += ", and with them the unknown events"
	}
	return text + "; this condition selects all:\n    " + r.c.complete("relay repair --where true") + "\n" +
		"  " + abandon + ":\n    " + r.c.complete("relay accept") + "\n"
}

// sendEarlierText goes before each offer to send pre-existing rows. Nothing tells relay whether they were published
// before it served the table, and a consumer need not have their ids.
const sendEarlierText = "  send only those that no polling job or other publisher has sent, or they can take effect twice"

// consumersText asks for a check of the consumers after a repair has restored messages that the stream once had. If
// NATS had lost them, a consumer that has kept its position skips the events that get their sequences, and the repair's
// own verdict cannot show that.
func (r *repair) consumersText(done bool) string {
	if !done || r.plan.Removed == 0 {
		return ""
	}
	return "  if NATS had lost these messages, consumers may have skipped events\n" +
		r.c.next("relay verify --inbox-url URL  # for each consumer's database")
}

// limitedChoiceText tells how to send or abandon the unknown and earlier events after a repair with --only. A printed
// repair repeats that condition and a printed accept does not, so the text says which events each is for.
func (r *repair) limitedChoiceText() (text string) {
	if coveredAll := strings.EqualFold(strings.TrimSpace(r.Where), "true"); !coveredAll {
		text = "  to send those that match --only:\n    " + r.c.complete("relay repair --where true") + "\n"
	}
	text += "  to send all of them, run the same command with --where true and without --only\n"
	return text + "  or to abandon all of them, whether or not they match --only, unknown and earlier alike:\n    " + r.c.complete("relay accept") + "\n"
}
