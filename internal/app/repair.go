package app

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/human"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
)

func (a *app) repairCommand() *cli.Command {
	dry := newSwitch("dry-run", "only say what is missing and what would be sent")
	yes := newSwitch("yes", "do not ask")
	yes.env = nil // each repair needs its own --yes
	where := newSetting("where", "", "`condition` in SQL: also send those events from before relay's service that meet it, for example "+
		`"status = 'pending'"`)
	where.env = nil // and its own events
	wait := newSetting("wait", "30s", "`time` for the relay to store the pending events first")
	change := newChangeSetup("repair with these flags although the set-up was another, and store them")
	return a.command("repair", "send the events that are missing in the stream, and make the slot again if it is gone",
		groupPostgres|groupTable|groupSlot|groupNATS|groupStream|groupSubject|groupOutput,
		[]*setting{dry, yes, where, wait, change}, func(c common) work {
			c.changeSetup = a.reader.flag(change)
			r := &repair{
				app: a, c: c, yes: a.reader.flag(yes), Repair: balance.Repair{
					DryRun: a.reader.flag(dry),
					Config: balance.Config{Wait: a.reader.duration(wait, 0)}, Where: a.reader.text(where),
				},
			}
			return func(ctx context.Context) error {
				ctx, stop := a.untilSignal(ctx)
				defer stop()
				return r.run(ctx)
			}
		})
}

// repair is one call of relay repair.
type repair struct {
	*app
	c    common
	yes  bool
	plan balance.Plan
	balance.Repair
}

// repaired is the answer of repair. Its keys are stable.
type repaired struct {
	DryRun      bool           `json:"dry_run"`
	Sent        int            `json:"sent"`         // or to be sent
	Late        int            `json:"late"`         // of them, those that come behind later events
	SlotCreated bool           `json:"slot_created"` // or to be created
	Balance     map[string]any `json:"balance"`      // after the repair, as verify --json has it
}

var errDeclined = errors.New("nothing was changed")

func (r *repair) run(ctx context.Context) error {
	r.collectOften()
	progress := r.progress()
	r.Progress = progress
	told, since := "", time.Time{}
	r.Paused = func(reason string) {
		if reason != told {
			told, since = reason, time.Now()
			progress("", 0, 0)
			r.c.log.Info("sending pauses, trying again", "reason", reason)
		}
		text := "sending pauses for " + human.Span(time.Since(since))
		if r.plan.Window > 0 {
			text += " of at most " + human.Span(r.plan.Window)
		}
		progress(text, 0, 0)
	}
	r.Agree = func(p balance.Plan) (bool, error) {
		progress("", 0, 0)
		return r.agree(ctx, p)
	}
	report, done, err := r.c.pipeline().Repair(ctx, r.Repair)
	progress("", 0, 0)
	switch {
	case err != nil:
		return repairError(r.c, err)
	case r.c.json:
		err = human.PrintJSON(r.stdout, repaired{r.DryRun, r.sent(report), r.plan.Late, r.plan.Slot, balanceOf(report)})
	case !r.DryRun || r.plan.Report == nil: // a plan was shown with its comparison
		text := balanceText(human.PaperOf(r.stdout, r.reader.env), r.c, report, false) + r.doneText(report, done)
		_, err = io.WriteString(r.stdout, text+noteText(r.c, report))
	}
	if err != nil || r.DryRun || report.Balanced() { // events can be pending: the relay stores them
		return err
	}
	return verdictOf(report)
}

// answerTime bounds the question: meanwhile the repair has a lock on the table, and writers would wait behind an ALTER TABLE
// that waits for it.
const answerTime = 2 * time.Minute

// sent returns the number of events that were sent, or that would be.
func (r *repair) sent(report *balance.Report) int {
	if r.DryRun {
		return r.plan.Send
	}
	return int(min(report.Sent, 1<<62))
}

// agree shows the plan and asks.
func (r *repair) agree(ctx context.Context, p balance.Plan) (bool, error) {
	r.plan = p
	paper := human.PaperOf(r.stdout, r.reader.env)
	if !r.c.json {
		if _, err := io.WriteString(r.stdout, balanceText(paper, r.c, p.Report, false)+planText(paper, r.c, p)); err != nil {
			return false, err
		}
	}
	if r.DryRun || r.yes {
		return r.yes && !r.DryRun, nil
	}
	if !r.ownsProcess || !term.IsTerminal(int(os.Stdin.Fd())) {
		return false, &finding.Error{Err: errors.New("there is nobody to ask, so nothing was changed"), Fix: "add --yes"}
	}
	forgetTyped(int(os.Stdin.Fd()))
	_, _ = io.WriteString(r.stderr, "Do this? [y/N] ")
	answers := make(chan string, 1)
	go func() {
		answer, _ := bufio.NewReader(os.Stdin).ReadString('\n') // without an answer: no
		answers <- strings.ToLower(strings.TrimSpace(answer))
	}()
	select {
	case answer := <-answers:
		if answer == "y" || answer == "yes" {
			return true, nil
		}
	case <-ctx.Done(): // the process ends, and with it the question
		_, _ = io.WriteString(r.stderr, "\n")
	case <-time.After(answerTime):
		_, _ = io.WriteString(r.stderr, "\nno answer for "+human.Span(answerTime)+"\n")
	}
	return false, errDeclined
}

// doneText tells what a repair has changed, and what to type next.
func (r *repair) doneText(report *balance.Report, done bool) string {
	if !done {
		return "  there is nothing to send\n" + nextText(r.c, report)
	}
	text := fmt.Sprintf("  %s sent\n", human.Plural(r.sent(report), "event was", "events were"))
	if r.plan.Slot {
		return text + fmt.Sprintf("  slot %q is made\n%s", r.c.Slot.Slot, r.c.next("relay run  # unless a supervisor starts it"))
	}
	return text + nextText(r.c, report)
}

func noteText(c common, r *balance.Report) string {
	switch {
	case r.NoteSQL != "":
		return fmt.Sprintf("  publication %q belongs to another role. Its owner can note that nothing is missing, so that retention works:\n\n%s\n",
			c.Slot.Publication, r.NoteSQL)
	case r.SettledSQL != "":
		return fmt.Sprintf("  %s from before relay's service, and retention keeps them. "+
			"relay repair --where true sends them. If another program has sent them, this lets retention delete them:\n\n%s\n",
			human.Plural(int(r.Counts[balance.Earlier]), "row is", "rows are"), r.SettledSQL)
	}
	return ""
}

func planText(paper human.Paper, c common, p balance.Plan) string {
	var b strings.Builder
	line := func(format string, args ...any) {
		fmt.Fprintf(&b, "  - %s\n", paper.Fit(fmt.Sprintf(format, args...), 4))
	}
	b.WriteString("relay repair will:\n")
	if p.Send > 0 {
		line("send %s to stream %s, in the order of the commits", human.Plural(p.Send, "event", "events"), c.Stream)
	}
	if p.Late > 0 {
		line("put %s of them behind later events that the stream has already: consumers get them late, with the header %s",
			human.Count(uint64(p.Late)), outbox.HeaderRepaired)
	}
	if p.Slot {
		line("make slot %q, which delivers every later event; a relay can run from then on", c.Slot.Slot)
	}
	if p.Send > 0 && !p.Exact {
		line("perhaps swap events whose transactions ran at the same time: PostgreSQL does not keep the times of commits " +
			"(track_commit_timestamp is off); events of one aggregate keep the order of the column sequence, if that has their numbers")
	}
	if p.Send > 0 && p.Single {
		line("perhaps swap a few events that the relay stores meanwhile: the stream takes no batches (relay doctor)")
	}
	if p.Send > 0 && p.Window > 0 {
		line("wait for up to %s if somebody has just removed messages: the stream refuses their ids for that long", human.Span(p.Window))
	}
	return b.String()
}

// repairError explains why a repair was not made.
func repairError(c common, err error) error {
	for known, fix := range map[error]string{
		balance.ErrBusy:    "wait for the other repair",
		balance.ErrPending: "relay status",
		balance.ErrWhere:   `name the events to send with --where, for example --where "status = 'pending'", or --where true for all of them`,
	} {
		if errors.Is(err, known) {
			return &finding.Error{Err: err, Fix: fix}
		}
	}
	if errors.Is(err, errDeclined) {
		return err
	}
	if errors.Is(err, context.Canceled) {
		text := "stopped before any event was sent"
		if part, is := errors.AsType[*balance.StoppedError](err); is {
			text = fmt.Sprintf("stopped when %s of %s missing events were sent", human.Count(part.Sent), human.Count(part.Of))
		}
		return &finding.Error{Err: err, Text: text, Fix: "relay repair  # compares again, and sends what is missing"}
	}
	return servers.Explain("cannot repair stream "+c.Stream, err)
}
