package app

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/typed"
	"github.com/relay/relay/slot"
)

func (a *app) verifyCommand() *cli.Command {
	since := newSetting("since", "", "`age or time` by created_at from which events are compared, "+
		"for example 24h or 2006-01-02T15:04:05Z; all by default; does not limit the check of consumers")
	wait := newSetting("wait", "10s", "maximum `time` to wait for pending events")
	records := newEffectSettings("`URL` of a consumer's database: also reconcile what its consumers have acked with what it has recorded")
	consumers := newSwitch("effects", "reconcile the consumers, too, with the database that RELAY_INBOX_URL names")
	return a.command("verify", "reconcile the outbox with the stream; changes no data; exit code 3 when events are missing, lost or unknown",
		groupPostgres|groupTable|groupSlot|groupNATS|groupStream|groupSubject|groupOutput,
		append([]*setting{since, wait, consumers}, records.all()...), func(*common) work {
			check := a.readVerifyEffects(records, consumers)
			cfg := balance.Config{Since: a.readTime(since), Wait: a.reader.duration(wait, 0)}
			return func(ctx context.Context, c common) error {
				ctx, stop := a.untilSignal(ctx)
				defer stop()
				return a.verify(ctx, c, cfg, check)
			}
		})
}

// readTime reads a point in time, given as such or as an age before now. It returns the zero time if the setting is
// absent or invalid.
func (a *app) readTime(s *setting) time.Time {
	text := a.reader.text(s)
	if text == "" {
		return time.Time{}
	}
	if d, err := typed.Duration(text); err == nil && d > 0 {
		return time.Now().Add(-d)
	}
	if t, ok := typed.Time(text); ok {
		return t
	}
	a.reader.wrong(s, text, "want an age with its unit, for example 24h, or a time of UTC, for example 2006-01-02T15:04:05Z")
	return time.Time{}
}

// verify compares the outbox with the stream, and then, unless check is nil, the consumers with their database. The
// first comparison tells the second which events were rolled back. It prints both results, and returns an error with
// the exit code of the verdict.
func (a *app) verify(ctx context.Context, c common, cfg balance.Config, check *effectCheck) error {
	cfg.Progress = a.progress()
	outcomes := newTransactions() // for each message: committed or rolled back
	defer outcomes.close()
	if check != nil {
		cfg.OnTransaction = outcomes.add
		check.options.Transaction = outcomes.of
	}
	report, err := c.pipeline().Verify(ctx, cfg)
	clearProgress(cfg.Progress)
	if err != nil {
		return err
	}
	style := human.StyleOf(a.stdout, a.reader.env)
	answer := balanceOf(report)
	text := verifyText(style, c, report)
	consumersFaulty := false
	if check != nil {
		check.common = c
		consumers, err := check.reconcile(ctx, cfg.Progress)
		if err != nil {
			return err
		}
		if err := outcomes.err(); err != nil {
			return err
		}
		consumersFaulty = consumers.Faulty()
		text += check.text(style, consumers)
		answer["consumers"] = consumers.Consumers
		answer["balanced"] = report.Balanced() && !consumersFaulty
		answer["consumers_gone"] = consumers.Gone
		warnings := check.warnings(ctx)
		answer["inbox_warnings"] = warnings
		text += inboxWarningsText(style, warnings)
	}
	if c.json {
		err = human.PrintJSON(a.stdout, answer)
	} else {
		err = a.print(text)
	}
	if err != nil {
		return err
	}
	if consumersFaulty {
		return &exitError{code: exitVerdict}
	}
	return verdictOf(report)
}

// verifyText omits counts of zero on a terminal. A pipe gets them, because a script may look for their lines.
func verifyText(p human.OutputStyle, c common, r *balance.Report) string {
	toPipe := p.Width == 0
	return balanceText(p, c, r, toPipe) + nextText(c, r)
}

// verdictOf returns the exit code of a comparison.
func verdictOf(r *balance.Report) error {
	switch {
	case r.Faulty():
		return &exitError{code: exitVerdict}
	case r.Counts[balance.Pending] > 0:
		return &exitError{code: exitFailed}
	}
	return nil
}

// watched reports whether stderr is a terminal.
func (a *app) watched() bool {
	file, is := a.stderr.(*os.File)
	return is && human.StyleOf(file, a.reader.env).Width > 0
}

// progress returns a function that keeps one line on stderr up to date, and does nothing unless that is a terminal. The
// line shows the text doing, and then how much is done: as a percentage, or as a count if the total (of) is 0.
func (a *app) progress() func(doing string, done, of uint64) {
	if !a.watched() {
		return func(string, uint64, uint64) {}
	}
	return func(doing string, done, of uint64) {
		if of > 0 {
			doing += fmt.Sprintf(" %d %%", 100*min(done, of)/of)
		} else if done > 0 {
			doing += " " + human.Count(done)
		}
		_, _ = io.WriteString(a.stderr, "\r\x1b[K"+doing)
	}
}

// clearProgress removes the line that progress keeps up to date.
func clearProgress(progress func(doing string, done, of uint64)) {
	progress("", 0, 0)
}

// balanceOf returns the answer of verify --json. Its keys are stable: those below, and the names of the kinds.
func balanceOf(r *balance.Report) map[string]any {
	examples := map[string][]balance.Example{} // at most 100 of each kind
	answer := map[string]any{
		"balanced": r.Balanced(), "table_rows": r.Rows, "waiting_wal_bytes": r.WaitingWAL, "examples": examples,
		"untold":  append([]string{}, r.Untold...), // what could not be found out
		"removed": r.Removed, "rolled_back": r.RolledBack,
		"may_be_lost": append([]slot.Interval{}, r.MayBeLost...), // times without a slot in which the table did not keep its rows
	}
	for _, line := range balanceLines {
		name := line.kind.String()
		answer[name] = r.Count(line.kind)
		if found := r.ExamplesOf(line.kind); len(found) > 0 {
			examples[name] = found
		}
	}
	return answer
}

// balanceText returns the result of a comparison for people: the verdict, a line for each kind of event with its count
// and an example if there is one, and then what the comparison cannot tell. Unless all is set, it leaves out the kinds
// that no event has.
func balanceText(p human.OutputStyle, c common, r *balance.Report, all bool) string {
	var b strings.Builder
	fmt.Fprintf(&b, "table %s and stream %s   %s\n", c.Slot.TableNames(), c.Stream, paintedVerdict(p, r))
	b.WriteString(balanceRow(p, r.Rows, "in the table", ""))
	for _, line := range balanceLines {
		listsZero := all && line.kind <= balance.Unknown // never for Accepted and Presumed, the kinds after Unknown
		if n := r.Count(line.kind); n > 0 {
			b.WriteString(balanceRow(p, n, line.name, line.text+kindDetails(r, line.kind)))
		} else if listsZero {
			b.WriteString(balanceRow(p, 0, line.name, ""))
		}
	}
	for _, interval := range r.MayBeLost {
		text := fmt.Sprintf("events committed %s may be lost: no slot could deliver them, and the table did not keep its rows", interval)
		fmt.Fprintf(&b, "  %s\n", p.Fit(text, 2))
	}
	for _, text := range r.Untold {
		fmt.Fprintf(&b, "  not known: %s\n", p.Fit(text, len("  not known: ")))
	}
	return b.String()
}

// paintedVerdict returns the verdict of a comparison in its colour.
func paintedVerdict(p human.OutputStyle, r *balance.Report) string {
	switch {
	case r.Faulty():
		return p.Paint(human.Red, "NOT BALANCED")
	case r.Counts[balance.Pending] > 0:
		return p.Paint(human.Yellow, "EVENTS ARE PENDING")
	}
	return p.Paint(human.Green, "BALANCED")
}

// kindDetails returns what follows the explanation of a kind: the WAL of pending events, and the first example.
func kindDetails(r *balance.Report, kind balance.Kind) (text string) {
	if kind == balance.Pending {
		text = ", from " + human.Size(r.WaitingWAL) + " of WAL"
	}
	if examples := r.ExamplesOf(kind); len(examples) > 0 {
		text += fmt.Sprintf("; for example %.100s: %.300s", examples[0].ID, examples[0].Reason)
	}
	return text
}

// balanceRow returns one line of a balance: a count, its name, and an explanation that wraps within its column.
func balanceRow(p human.OutputStyle, n uint64, name, text string) string {
	const textColumn = 14 + 2 + 14 + 1
	return strings.TrimRight(fmt.Sprintf("%14s  %-14s %s", human.Count(n), name, p.Fit(text, textColumn)), " ") + "\n"
}

// nextText tells what to type after a comparison.
func nextText(c common, r *balance.Report) string {
	return nextStepText(c, r) + openText(c, r, sendOrAbandonText(c))
}

// nextStepText names the command for missing or pending events, if there are any.
func nextStepText(c common, r *balance.Report) string {
	switch {
	case r.Counts[balance.Missing] > 0:
		return c.next("relay repair  # sends what is missing")
	case r.Undecided:
		return c.next("relay status  # says why events are pending; beside --confirm-delay, compare with a longer --wait")
	case r.Counts[balance.Pending] > 0:
		return c.next("relay status  # says why events are pending")
	}
	return ""
}

// sendOrAbandonText names the commands that send the unknown and the earlier events, and that abandon them. Without
// the ledger, the rows of a polling job can count as unknown, too.
func sendOrAbandonText(c common) string {
	return "  to send the unknown and the earlier events, so that consumers get a duplicate of each that was in fact delivered:\n" +
		"    " + c.complete("relay repair --where true") + "\n" +
		"  if a polling job has sent some of them, exclude those in that condition, or they can take effect twice\n" +
		"  or to abandon both kinds:\n    " + c.complete("relay accept") + "\n"
}

// openText tells what to do about the faults that a plain repair leaves: unknown events, intervals that may be lost,
// tables that were not compared, reused ids and unstorable events. forUnknown is the advice for unknown events.
func openText(c common, r *balance.Report, forUnknown string) (text string) {
	if r.Count(balance.Unknown) > 0 {
		text += forUnknown
	}
	if len(r.MayBeLost) > 0 {
		accept := "relay accept"
		if r.Count(balance.Unknown)+r.Counts[balance.Earlier] > 0 {
			accept = human.Commented(accept, human.AbandonsAll+", too")
		}
		text += "  once the slot exists again, and the application has made up for the events that may be lost:\n    " + c.complete(accept) + "\n"
	}
	// Uncompared has a fix for each table that was not compared, and several tables can have the same one.
	for _, fix := range slices.Compact(slices.Clone(r.Uncompared)) {
		text += c.next(fix)
	}
	if r.RenumberSQL != "" {
		text += "  to insert the rows with a reused id again with new ids, type this in psql,\n" +
			"  " + human.OnlyUpdated + ":\n" + r.RenumberSQL + "\n"
	}
	if r.MendSQL != "" {
		text += "  to correct an unstorable event (relay verify --json names up to 100), type this in psql, with the right value in place of the wrong column:\n" + r.MendSQL + "\n"
	}
	return text
}

// balanceLines explains the kinds, in the order of the text.
var balanceLines = []struct { //nolint:gochecknoglobals // constant
	kind       balance.Kind
	name, text string
}{
	{balance.Stored, "stored", ""},
	{balance.Pending, "pending", "relay still has to store them"},
	{balance.Missing, "missing", "the stream should have them"},
	{balance.Unknown, "unknown", "no evidence either way"},
	{balance.Unstorable, "unstorable", "no stream can store them as they are"},
	{balance.IDReused, "id reused", "the stream has another event with the id"},
	{balance.Doubled, "doubled", "their ids are in the stream twice; idempotent consumers skip a copy, and some also a new event with a reused id"},
	{balance.OutOfOrder, "out of order", "in the stream behind a later event"},
	{balance.Expired, "expired", "stored, then consumed or removed by the stream's limits"},
	{balance.Presumed, "presumed", "delivered by the slot's position only"},
	{balance.Accepted, "accepted", "abandoned with relay accept"},
	{balance.Earlier, "earlier", "from before relay served the table, and not in the stream"},
	{balance.WithoutRow, "without a row", "in the stream, but not in the table"},
}
