package app

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/internal/text/human"
)

func (a *app) acceptCommand() *cli.Command {
	yes := newConfirmation("yes", "skip the confirmation prompt")
	only := newSetting("only", "", "SQL `condition`: abandon matching undelivered events, missing ones included; "+
		"by default the unknown and pre-existing (earlier) ones, and the intervals in which events may be lost")
	only.env = nil             // a variable would apply to every later call, too
	only.reprint = toNoCommand // a printed accept is for the events that this one has left, and its text names them
	only.syntax = textSyntax
	wait := newSetting("wait", "30s", "maximum `time` to wait for pending events")
	return a.command("accept", "abandon undelivered events permanently: repair skips them, and retention may delete their rows",
		groupPostgres|groupTable|groupSlot|groupNATS|groupStream|groupSubject|groupOutput|checksSetup,
		[]*setting{yes, only, wait}, func(*common) work {
			request := balance.Accept{Config: balance.Config{Wait: a.reader.duration(wait, 0)}, Only: a.reader.text(only)}
			sure := a.reader.flag(yes)
			return func(ctx context.Context, c common) error {
				ctx, stop := a.untilSignal(ctx)
				defer stop()
				return a.accept(ctx, c, request, sure)
			}
		})
}

// accepted is the answer of accept. Its keys are stable.
type accepted struct {
	Accepted int            `json:"accepted"` // events that this command abandoned
	Balance  map[string]any `json:"balance"`  // afterwards, as verify --json has it
}

// acceptPlanText lists what accept will do. only is the operator's condition, if any. Without one, accept abandons the
// unknown and the earlier events together, although the advice that has led here may have been about one kind.
func acceptPlanText(style human.OutputStyle, before *balance.Report, events int, only string) string {
	text := "relay accept will:\n"
	if events > 0 {
		plan := "abandon " + human.Plural(events, "event", "events") + " for good: no repair sends an abandoned event, and retention may delete its row"
		text += "  - " + style.Fit(plan, 4) + "\n"
	}
	unknown := before.Count(balance.Unknown)
	earlier := before.Count(balance.Earlier)
	if only == "" && unknown > 0 && earlier > 0 {
		plan := fmt.Sprintf("include %s unknown and %s earlier events: to abandon only some, select them with --only",
			human.Count(unknown), human.Count(earlier))
		text += "  - " + style.Fit(plan, 4) + "\n"
	}
	for _, interval := range before.Acceptable {
		text += "  - " + style.Fit(fmt.Sprintf("stop reporting that events committed %s may be lost", interval), 4) + "\n"
	}
	return text
}

// accept shows the comparison and the plan, asks unless yes is set, abandons the events, and prints the new balance.
func (a *app) accept(ctx context.Context, c common, request balance.Accept, yes bool) error {
	style := human.StyleOf(a.stdout, a.reader.env)
	progress := a.progress()
	request.Progress = progress
	request.Agree = func(before *balance.Report, events int) (bool, error) {
		clearProgress(progress)
		if !c.json {
			plan := acceptPlanText(style, before, events, request.Only)
			if err := a.print(balanceText(style, c, before, false) + plan); err != nil {
				return false, err
			}
		}
		if yes {
			return true, nil
		}
		return a.confirm(ctx)
	}
	report, n, err := c.pipeline().Accept(ctx, request)
	clearProgress(progress)
	switch {
	case err != nil:
		return err
	case c.json:
		return human.PrintJSON(a.stdout, accepted{n, balanceOf(report)})
	}
	result := "  " + human.Plural(n, "event was", "events were") + " abandoned"
	if request.Only == "" && report.Count(balance.Missing) > 0 {
		result += "; to abandon missing events, select them with --only"
	}
	return a.print(balanceText(style, c, report, false) + result + "\n" + nextText(c, report))
}
