package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/outbox"
)

func (a *app) repairCommand() *cli.Command {
	dry := newSwitch("dry-run", "print the plan and change nothing")
	dry.reprint = toNoCommand // a printed repair shows its plan, too, and asks
	yes := newConfirmation("yes", "skip the confirmation prompt")
	where := newSetting("where", "", "SQL `condition`: also publish matching pre-existing (earlier) and unknown events, for example "+
		`"status = 'pending'"`)
	only := newSetting("only", "", "SQL `condition`: publish only matching events")
	// Each repair needs its own conditions.
	where.env = nil
	only.env = nil
	where.syntax = textSyntax
	only.syntax = textSyntax
	wait := newSetting("wait", "30s", "maximum `time` to wait for pending events")
	takeOver := newConfirmation("take-over", "repair although another copy of this database has delivered to the stream; stop its relays first")
	change := newChangeSetup("override the stored set-up with these flags, and store them")
	return a.command("repair", "republish events missing from the stream, and recreate a dropped or invalidated slot",
		groupPostgres|groupTable|groupSlot|groupNATS|groupStream|groupSubject|groupOutput,
		[]*setting{dry, yes, where, only, wait, takeOver, change}, func(given *common) work {
			given.changeSetup = a.reader.flag(change)
			r := &repair{
				app: a, yes: a.reader.flag(yes), Repair: balance.Repair{
					DryRun: a.reader.flag(dry), Only: a.reader.text(only), TakeOver: a.reader.flag(takeOver),
					Config: balance.Config{Wait: a.reader.duration(wait, 0)}, Where: a.reader.text(where),
				},
			}
			return func(ctx context.Context, c common) error {
				ctx, stop := a.untilSignal(ctx)
				defer stop()
				r.c = c
				return r.run(ctx)
			}
		})
}

// repair is one call of relay repair.
type repair struct {
	*app
	c    common
	yes  bool
	plan balance.Plan // the last one that agree was given; zero if there was nothing to do
	balance.Repair
}

// repaired is the answer of repair. Its keys are stable.
type repaired struct {
	DryRun       bool           `json:"dry_run"`
	Sent         int            `json:"sent"`                // events sent, or to be sent in a dry run
	Late         int            `json:"late"`                // of them, those that arrive after newer events
	Undated      int            `json:"undated"`             // and those that may: they have neither a commit time nor a created_at
	BeyondMaxAge int            `json:"beyond_max_age"`      // and those that were or may have been stored before, and are older than the stream's max_age or have no time
	SlotCreated  bool           `json:"slot_created"`        // the slot was created, or would be in a dry run
	AdvanceSQL   *string        `json:"advance_sql"`         // keeps the sequence of the ids from issuing those of rolled-back events again
	RenumberSQL  *string        `json:"renumber_sql"`        // of a dry run: follows it before the repair, and gives new ids to the rows that have got one of those
	Repeated     uint64         `json:"possible_duplicates"` // of the events sent, at most so many had been stored before
	Vanished     uint64         `json:"vanished"`            // planned events whose rows left the table before they could be sent
	VanishedIDs  []string       `json:"vanished_ids"`        // up to 100 of their ids, if those are UUIDs
	OrderLost    bool           `json:"order_lost"`          // the plan has announced the order of the commits, and the repair could not keep to it
	Balance      map[string]any `json:"balance"`             // after the repair, as verify --json has it
}

// run carries out the repair, and prints the result. After a repair that leaves a fault, the error has the exit code of
// the verdict.
func (r *repair) run(ctx context.Context) error {
	progress := r.progress()
	if r.watched() { // otherwise the repair logs its progress
		r.Progress = progress
	}
	r.Paused = r.pauseReporter(progress)
	r.Agree = func(p balance.Plan) (bool, error) {
		clearProgress(progress)
		return r.agree(ctx, p)
	}
	report, done, err := r.c.pipeline().Repair(ctx, r.Repair)
	clearProgress(progress)
	if err != nil {
		return repairError(r.c, err)
	}
	if err := r.printResult(report, done); err != nil {
		return err
	}
	if r.DryRun || !report.Faulty() { // pending events are no fault: the relay stores them
		return nil
	}
	return verdictOf(report)
}

// pauseReporter returns the callback for pauses in sending. It logs a pause once for each new reason, and shows in the
// progress line how long ago that reason came up.
func (r *repair) pauseReporter(progress func(doing string, done, of uint64)) func(reason string) {
	var loggedReason string
	var loggedAt time.Time
	return func(reason string) {
		if reason != loggedReason {
			loggedReason = reason
			loggedAt = time.Now()
			clearProgress(progress)
			r.c.log.Info("sending pauses, trying again", "reason", reason)
		}
		text := "sending pauses for " + human.Span(time.Since(loggedAt))
		if r.plan.Window > 0 {
			text += " of at most " + human.Span(r.plan.Window)
		}
		progress(text, 0, 0)
	}
}

// printResult prints the comparison after the repair, and what was done. done is false if nothing was changed.
func (r *repair) printResult(report *balance.Report, done bool) error {
	if r.c.json {
		return human.PrintJSON(r.stdout, repaired{
			DryRun: r.DryRun, Sent: r.sent(report), Late: r.plan.Late, Undated: r.plan.Undated,
			BeyondMaxAge: r.plan.BeyondMaxAge, SlotCreated: r.plan.Slot,
			AdvanceSQL: human.OrNil(r.plan.AdvanceSQL), RenumberSQL: human.OrNil(r.plan.RenumberSQL),
			Repeated: report.Repeated, Vanished: report.Vanished,
			VanishedIDs: append([]string{}, report.VanishedIDs...),
			OrderLost:   report.OrderLost, Balance: balanceOf(report),
		})
	}
	if r.DryRun && r.plan.Report != nil { // agree has printed the comparison and the plan, and nothing has changed
		return nil
	}
	text := balanceText(human.StyleOf(r.stdout, r.reader.env), r.c, report, false) + r.doneText(report, done)
	return r.print(text + r.noteText(report) + r.consumersText(done))
}

// sent returns the number of events that were sent, or that would be.
func (r *repair) sent(report *balance.Report) int {
	if r.DryRun {
		return r.plan.Send
	}
	return int(min(report.Sent, 1<<62))
}

// agree keeps the plan in r.plan, prints it unless the output is JSON, and reports whether to carry it out: never in a
// dry run, always with --yes, and otherwise if the operator confirms it.
func (r *repair) agree(ctx context.Context, p balance.Plan) (bool, error) {
	p.RenumberSQL = cmp.Or(p.RenumberSQL, p.Report.RenumberSQL) // the plan has none if new rows have taken all the ids
	// RenumberSQL must run before the repair, since afterwards it would renumber delivered events. With --yes nobody
	// has the time for that, so it is not shown.
	if r.yes && !r.DryRun {
		p.RenumberSQL = ""
	}
	r.plan = p
	style := human.StyleOf(r.stdout, r.reader.env)
	if !r.c.json {
		plan := planText(style, r.c, p, r.dropStep(ctx, p)) + restoreText(p) + r.reissueText(p)
		if err := r.print(balanceText(style, r.c, p.Report, false) + plan); err != nil {
			return false, err
		}
	}
	switch {
	case r.DryRun:
		return false, nil
	case r.yes:
		return true, nil
	}
	return r.confirm(ctx)
}

// doneText tells what a repair has changed, and what to type next. report is the comparison after the repair, and done
// is false if the repair has changed nothing.
func (r *repair) doneText(report *balance.Report, done bool) string {
	if !done {
		return "  there is nothing to send\n" + r.nextText(report)
	}
	text := fmt.Sprintf("  %s sent\n", human.Plural(r.sent(report), "event was", "events were"))
	if report.Repeated > 0 {
		text += fmt.Sprintf("  consumers may get up to %s of them twice\n", human.Count(report.Repeated))
	}
	if report.OrderLost {
		text += "  contrary to the plan, they may not be in the order of the commits: rows were rewritten, updated or added meanwhile\n"
	}
	text += vanishedText(report)
	if r.plan.Slot {
		return text + fmt.Sprintf("  slot %q is made\n%s", r.c.Slot.Slot, r.c.next("relay run  # unless a supervisor starts it")) +
			r.openText(report)
	}
	return text + r.nextText(report)
}

// vanishedText names the events that the repair had planned, and whose rows left the table before it could send them.
// No later command can find them.
func vanishedText(r *balance.Report) string {
	if r.Vanished == 0 {
		return ""
	}
	// The min only keeps the conversion to int from overflowing.
	events := human.Plural(int(min(r.Vanished, 1<<62)), "planned event has", "planned events have")
	lines := []string{"  " + events + " vanished: the rows left the table before the repair could send them"}
	for _, id := range r.VanishedIDs {
		lines = append(lines, "    "+id)
	}
	if named := uint64(len(r.VanishedIDs)); named > 0 && named < r.Vanished {
		lines = append(lines, "    and "+human.Count(r.Vanished-named)+" more")
	}
	lines = append(lines, "  keep this output: relay verify cannot find such events (relay explain "+string(finding.EventsVanished)+")")
	return strings.Join(lines, "\n") + "\n"
}

// planText lists what a repair will do, and what can happen to the order of the events. dropStep is the result of
// [repair.dropStep].
func planText(style human.OutputStyle, c common, p balance.Plan, dropStep string) string {
	var b strings.Builder
	line := func(format string, args ...any) {
		fmt.Fprintf(&b, "  - %s\n", style.Fit(fmt.Sprintf(format, args...), 4))
	}
	b.WriteString("relay repair will:\n")
	for _, step := range sendingSteps(p, c.Stream) {
		line("%s", step)
	}
	if p.Removed > 0 {
		line("restore %s of them that the stream had before a purge, a deletion or a loss: exclude an erased one with --only, "+
			"or for good with relay accept", human.Count(uint64(p.Removed)))
	}
	if p.Unknown > 0 {
		line("include %s that consumers may have had already", human.Plural(p.Unknown, "unknown event", "unknown events"))
	}
	if p.Earlier > 0 {
		line("include %s from before relay's service: if a polling job or another publisher has sent them, "+
			"consumers can apply them twice", human.Count(uint64(p.Earlier)))
	}
	if p.BeyondMaxAge > 0 {
		line("resend %s older than the stream's max_age: a consumer that has pruned such an id applies the event twice, "+
			"and no check notices; to leave those events out, use --only", human.Plural(p.BeyondMaxAge, "event that is", "events that are"))
	}
	if p.Evicts {
		line("perhaps push older messages out of the stream: it discards them at its limits")
	}
	if p.Late > 0 {
		count := human.Count(uint64(p.Late))
		if p.Estimated {
			count = "up to " + count
		}
		line("put %s of them behind later events that the stream has already: consumers get them late, with the header %s",
			count, outbox.HeaderRepaired)
	}
	if p.Undated > 0 {
		line("perhaps put %s of them behind later events: no commit time or created_at tells their age; they have the header %s",
			human.Count(uint64(p.Undated)), outbox.HeaderRepaired)
	}
	if dropStep != "" {
		line("%s", dropStep)
	}
	if p.Slot {
		line("make slot %q, which delivers every later event; a relay can run from then on", c.Slot.Slot)
	}
	if p.Send > p.Earlier && !p.Exact {
		line("perhaps swap events of concurrent transactions or of savepoints: their commit times are not known (track_commit_timestamp " +
			"was off, or the rows were rewritten), or nothing orders the rows of one statement, " +
			"or of one transaction that PostgreSQL may have replayed from its WAL; " +
			"events of one aggregate keep the order of the column sequence, if that has their numbers")
	}
	if p.Send > 0 && p.Single {
		line("perhaps swap a few events that the relay stores meanwhile: the stream takes no batches (relay doctor)")
	}
	if p.Send > 0 && p.Window > 0 {
		line("wait for up to %s if messages were just removed: the stream refuses their ids for that long", human.Span(p.Window))
	}
	return b.String()
}

// restoreText asks for a check of the consumers before a repair that finds rolled-back events. After the repair, verify
// can take such an event for a lost one, and advise its redelivery.
func restoreText(p balance.Plan) string {
	// A rolled-back event whose id a new row has taken counts as a reused id.
	if p.Report.RolledBack == 0 && p.Report.Counts[balance.IDReused] == 0 {
		return ""
	}
	return "  after a restore, check the consumers before the repair, or a later redelivery can apply rolled-back events:\n" +
		"  see docs/maintenance.md#restore-a-backup\n"
}

// reissueText says what must precede the repair if the ids of rolled-back events can be, or have been, issued again. A
// message whose id has a row does not count as rolled back, so the renumbering must be followed by a new comparison.
func (r *repair) reissueText(p balance.Plan) string {
	var text string
	if p.AdvanceSQL != "" {
		text = "  new rows can get the ids of rolled-back events, which would halt relay. First type this in psql:\n" + p.AdvanceSQL + "\n"
	}
	if p.RenumberSQL == "" {
		return text
	}
	text += "  before the repair, and never after it, give new ids to the rows that have reused one,\n" +
		"  " + human.OnlyUpdated + ". Type this in psql:\n" + p.RenumberSQL + "\n"
	if r.DryRun {
		return text
	}
	return text + "  then answer no, and run relay repair again, or rolled-back events can go unreported\n"
}

// sendingSteps says how many events a repair will send, and in which order.
func sendingSteps(p balance.Plan, streamName string) []string {
	const jobOrder = "in a polling job's order, which can differ from that of the commits: by created_at, then by a serial id, " +
		"then by the row's last update; the column sequence decides within an aggregate"
	send := fmt.Sprintf("send %s to stream %s", human.Plural(p.Send, "event", "events"), streamName)
	switch {
	case p.Send == 0:
		return nil
	case p.Earlier == 0 || p.Send == 1:
		return []string{send + ", in the order of the commits"}
	case p.Earlier == p.Send:
		return []string{send + ", " + jobOrder}
	}
	return []string{
		fmt.Sprintf("%s: first %s from before relay's service, %s", send, human.Count(uint64(p.Earlier)), jobOrder),
		fmt.Sprintf("send the other %s in the order of the commits", human.Count(uint64(p.Send-p.Earlier))),
	}
}

// repairError returns the error of a failed or interrupted repair as the operator sees it: with a fix where there is
// one, and with the number of events that were sent before the repair stopped.
func repairError(c common, err error) error {
	if errors.Is(err, balance.ErrBusy) {
		return &finding.Error{Err: err, Fix: "wait for the other repair"}
	}
	if errors.Is(err, balance.ErrPending) {
		return &finding.Error{Err: err, Fix: "relay status"}
	}
	stopped, wasStopped := errors.AsType[*balance.StoppedError](err)
	declined := errors.Is(err, errDeclined)
	if declined && !wasStopped {
		return err
	}
	if declined || errors.Is(err, context.Canceled) {
		text := "stopped before any event was sent"
		if wasStopped {
			text = fmt.Sprintf("stopped when %s of %s missing events were sent", human.Count(stopped.Sent), human.Count(stopped.Of))
		}
		return &finding.Error{Err: err, Text: text, Fix: "relay repair  # compares again, and sends what is missing"}
	}
	explained := servers.Explain("cannot repair stream "+c.Stream, err)
	// A StoppedError's text begins with the count of the events sent. But Explain can reduce an error to its cause,
	// such as a server's message, and then the count is added here.
	countShown := strings.Contains(explained.Error(), "missing events were sent")
	if wasStopped && stopped.Sent > 0 && !countShown {
		explained.Text = fmt.Sprintf("%s; %s of %s missing events were sent",
			explained.Error(), human.Count(stopped.Sent), human.Count(stopped.Of))
	}
	return explained
}
