package app

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"github.com/relay/relay/internal/consumer/effects"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/quote"
)

func (a *app) redeliverCommand() *cli.Command {
	s := newEffectSettings("`URL` of the consumer's database")
	dry := newSwitch("dry-run", "count the lost events by subject and change nothing")
	dry.reprint = toNoCommand // the command that a dry run prints carries its plan out
	rolledBack := newSetting("rolled-back", "", "`range` of stream sequences, as verify prints it, "+
		"whose events were rolled back: they are discarded instead of handled; repeatable")
	rolledBack.repeat = true
	return a.command("redeliver", "have the running consumer handle the events that it has acked and its database has lost; asks on a terminal",
		groupSlot|groupNATS|groupStream|groupOutput, append(s.all(), dry, rolledBack), func(*common) work {
			e := a.readEffects(s)
			dryRun := a.reader.flag(dry)
			a.require(s.address, s.consumer)
			e.options.Transaction = a.readRanges(rolledBack).Transaction
			e.extra += rolledBackFlags(a.reader.texts(rolledBack)) // printed commands repeat these flags
			return func(ctx context.Context, c common) error {
				ctx, stop := a.untilSignal(ctx)
				defer stop()
				e.common = c
				e.redelivers = true
				return a.redeliver(ctx, e, dryRun)
			}
		})
}

func (a *app) readRanges(s *setting) (ranges effects.Ranges) {
	for _, text := range a.reader.texts(s) {
		r, err := effects.ParseRange(text)
		if err != nil {
			a.reader.wrong(s, text, err.Error())
			continue
		}
		ranges = append(ranges, r)
	}
	return ranges
}

func rolledBackFlags(ranges []string) string {
	var flags strings.Builder
	for _, r := range ranges {
		flags.WriteString(" --rolled-back " + quote.Shell(r))
	}
	return flags.String()
}

// interactive reports whether a person has typed the command and reads its answer.
func (a *app) interactive() bool {
	out, isFile := a.stdout.(*os.File)
	return a.ownsProcess && isFile && term.IsTerminal(int(out.Fd())) && term.IsTerminal(int(os.Stdin.Fd()))
}

// redeliver hands a consumer's lost events back to it as retries, and discards the rolled-back ones. For a script, one
// comparison does that at once. For a person on a terminal, a first comparison only counts, and a second one acts after
// the plan was confirmed. A dry run ends with the plan.
func (a *app) redeliver(ctx context.Context, e *effectCheck, dryRun bool) error {
	asks := !dryRun && !e.json && a.interactive()
	e.options.Redeliver = !dryRun && !asks
	report, err := e.reconcile(ctx, a.progress())
	if err != nil {
		return err
	}
	b := report.Consumers[0] // --consumer is required, and selects one
	nothingToDo := b.Counts[effects.Lost]+b.Counts[effects.RolledBack] == 0
	switch {
	case e.json:
		return human.PrintJSON(a.stdout, b)
	case e.options.Redeliver || nothingToDo:
		return a.print(discardedText(b) + e.redeliveredText(b))
	}
	plan := redeliveryPlanText(human.StyleOf(a.stdout, a.reader.env), b)
	if dryRun {
		return a.print(plan + e.afterDryRun(b) + unknownText(b))
	}
	if err := a.print(plan); err != nil {
		return err
	}
	if _, err := a.confirm(ctx); err != nil { // a no is an error, too
		return err
	}
	return a.redeliverPlanned(ctx, e, b)
}

// redeliveryPlanText says how many events the consumer would handle, by subject, and how many would be discarded. It
// ends with the harm that a redelivery can do.
func redeliveryPlanText(p human.OutputStyle, b *effects.Balance) string {
	plan := fmt.Sprintf("consumer %s would handle %s\n%s", human.Printable(b.Name),
		human.Plural(int(b.Counts[effects.Lost]), "lost event", "lost events"), lostBySubject(p, b))
	if b.Counts[effects.Lost] > 0 {
		plan += "  for each of them, " + comesLate + "\n"
	}
	if n := b.Counts[effects.RolledBack]; n > 0 {
		plan += rolledBackEvents(n) + " would be discarded\n"
	}
	return plan + recordsText(b, effects.Lost) + followUpText(b)
}

// redeliverPlanned runs the second comparison, which acts on the confirmed plan, and prints its result.
func (a *app) redeliverPlanned(ctx context.Context, e *effectCheck, planned *effects.Balance) error {
	e.options.Redeliver = true
	e.options.Through = planned.LastToChange // the highest sequence in the plan: later events were not shown
	report, err := e.reconcile(ctx, a.progress())
	if err != nil {
		return err
	}
	b := report.Consumers[0]
	return a.print(discardedText(b) + e.redeliveredText(b))
}

func (e *effectCheck) redeliverLine(b *effects.Balance) string {
	i := e.consumerInbox
	i.consumer = b.Name
	line := "relay inbox redeliver" + i.flags() + e.extra
	// That command finds the stored stream only through a database URL, and not through libpq's variables.
	if !e.DatabaseGiven && e.stored.Found() {
		line += " --stream " + quote.Shell(e.Stream)
	}
	return line
}

// redeliveryCaveats is the comment of each printed command that redelivers lost events.
const redeliveryCaveats = "  # only if the effects are missing; otherwise events take effect twice; " + comesLate

// afterDryRun prints no command that could replay messages which were never meant for the consumer.
func (e *effectCheck) afterDryRun(b *effects.Balance) string {
	if b.FilterUnknown > 0 {
		return "  if the consumer has always had this name and these subjects, run the command again without --dry-run\n" +
			"  otherwise record its earlier filter first: see docs/reference/effects.md#changing-a-filter-or-a-name\n" +
			"  but if a consumer of your own has recorded other ids than Nats-Msg-Id, these events are not lost, " +
			"and would take effect twice: see docs/from-a-consumer.md\n"
	}
	if b.Counts[effects.Lost] > 0 {
		return e.next(e.redeliverLine(b) + redeliveryCaveats)
	}
	return e.next(e.redeliverLine(b))
}

func (e *effectCheck) redeliveredText(b *effects.Balance) string {
	if b.Redelivered == 0 {
		return fmt.Sprintf("consumer %s has lost no event\n", human.Printable(b.Name)) + unknownText(b)
	}
	e.consumer = b.Name
	return fmt.Sprintf("asked for a retry of %s: a service that serves retries begins within seconds\n  next: relay inbox dead%s  # what fails stays there\n",
		human.Plural(int(b.Redelivered), "lost event", "lost events"), e.flags()) + unknownText(b)
}

// discardedText tells what a redelivery has done with the rolled-back events, "" if there were none. If there were some
// and none was discarded, it concludes that the table inbox_discarded is missing.
func discardedText(b *effects.Balance) string {
	switch n := b.Counts[effects.RolledBack]; {
	case b.Discarded > 0:
		return "discarded " + rolledBackEvents(b.Discarded) + "\n"
	case n > 0:
		return "left out " + rolledBackEvents(n) + " without a record, because the table inbox_discarded is missing: " +
			"create it with relay outbox ddl --inbox, and run this command again\n"
	}
	return ""
}

func rolledBackEvents(n uint64) string {
	return human.Plural(int(n), "rolled-back event", "rolled-back events")
}

func unknownText(b *effects.Balance) string {
	if n := b.Counts[effects.Unknown]; n > 0 {
		return fmt.Sprintf("left out %s whose records may have been pruned: see --pruned-before\n", human.Plural(int(n), "event", "events"))
	}
	return ""
}

// lostBySubject lists the number of a consumer's lost events on each subject, so that a person can tell a loss from a
// subject that was added later. The balance names only a limited number of subjects; the rest share a line.
func lostBySubject(p human.OutputStyle, b *effects.Balance) string {
	var out strings.Builder
	rest := b.Counts[effects.Lost]
	for _, subject := range slices.Sorted(maps.Keys(b.LostBySubject)) {
		rest -= b.LostBySubject[subject]
		fmt.Fprintf(&out, "%14s    on %s\n", human.Count(b.LostBySubject[subject]), human.Printable(subject))
	}
	if rest > 0 {
		fmt.Fprintf(&out, "%14s    on other subjects\n", human.Count(rest))
	}
	if b.FilterUnknown > 0 {
		text := fmt.Sprintf("the consumer's filter and name are not recorded for the time of %s of these, so they may never have been meant for it",
			human.Count(b.FilterUnknown))
		fmt.Fprintf(&out, "  %s\n", p.Fit(text, 2))
	}
	return out.String()
}
