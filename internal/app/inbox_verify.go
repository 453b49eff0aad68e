package app

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/consumer/effects"
	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/quote"
)

// effectSettings choose the consumers whose effects are reconciled.
type effectSettings struct{ address, consumer, durable, pruned *setting }

func newEffectSettings(addressHelp string) effectSettings {
	s := effectSettings{
		address:  newInboxURL(addressHelp),
		consumer: newSetting("consumer", "", "`name` of the consumer, as passed to inbox.Run"),
		durable: newSetting("durable", "", "`name` of a JetStream consumer that --consumer reads, "+
			"if the names differ and the database does not record it; repeatable"),
		pruned: newSetting("pruned-before", "", "`age or time` before which the consumer's records were pruned, or never; "+
			"by default what inbox.Prune has recorded"),
	}
	s.consumer.syntax = textSyntax
	s.durable.repeat = true
	return s
}

func (s effectSettings) all() []*setting {
	return []*setting{s.address, s.consumer, s.durable, s.pruned}
}

// effectCheck is a reconciliation of a stream's consumers with their database.
type effectCheck struct {
	consumerInbox
	options effects.Options
	extra   string // the flags for the options, for a line to paste

	redelivers bool // the command is inbox redeliver, which has no --subject

	table inboxrow.Judgement // of processed_events; set by reconcile
}

// readEffects parses the settings into a comparison of consumers with their database. It keeps --durable and
// --pruned-before in extra, so that printed commands can repeat them.
func (a *app) readEffects(s effectSettings) *effectCheck {
	e := &effectCheck{consumerInbox: a.readInbox(s.address)}
	e.options = effects.Options{Only: a.reader.text(s.consumer), Names: map[string]string{}}
	for _, durable := range a.reader.texts(s.durable) {
		e.options.Names[durable] = e.options.Only // this JetStream consumer belongs to --consumer
		if e.options.Only == "" {
			a.reader.wrong(s.durable, durable, "needs --consumer")
		}
	}
	for _, durable := range slices.Sorted(maps.Keys(e.options.Names)) {
		e.extra += " --durable " + quote.Shell(durable)
	}
	if text := a.reader.text(s.pruned); text != "" {
		e.options.Horizon = &effects.Horizon{Certain: true} // a zero Before means never pruned
		e.extra += " --pruned-before " + quote.Shell(text)
		if text != "never" {
			e.options.Horizon.Before = a.readTime(s.pruned)
		}
	}
	return e
}

// readVerifyEffects returns nil unless the command line asks for the consumers. The variables alone do not: they are
// set for other commands, and verify has worked beside them without a consumer's database. Whoever has set the address
// may expect the check, though, and gets a warning.
func (a *app) readVerifyEffects(s effectSettings, asked *setting) *effectCheck {
	if !a.reader.flag(asked) && !slices.ContainsFunc(s.all(), func(s *setting) bool { return len(s.given) > 0 }) {
		a.warnOfUnusedInbox(s.address)
		return nil
	}
	a.require(s.address)
	return a.readEffects(s)
}

// warnOfUnusedInbox warns if a variable names a consumer's database that verify does not check.
func (a *app) warnOfUnusedInbox(address *setting) {
	values, variable := a.reader.lookUp(address)
	if len(values) == 0 || values[0] == "" {
		return
	}
	const text = "the consumers are not checked, because this variable alone does not ask for that: add --effects"
	a.reader.doubts = append(a.reader.doubts, complaint{key: variable, text: text})
}

// reconcile compares what the consumers have acked with what their database has recorded, and adds a fix to the errors
// that have one.
func (e *effectCheck) reconcile(ctx context.Context, progress func(doing string, done, of uint64)) (report *effects.Report, err error) {
	defer clearProgress(progress)
	// The consumers' filters are checked against relay's subject, except by inbox redeliver, which has no --subject.
	if !e.redelivers {
		e.options.Subject = e.Subject.String()
	}
	e.options.Progress = func(done, of uint64) { progress("reading the consumers' records", done, of) }
	err = e.withoutTimeout(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		if err := e.checkTable(ctx, conn); err != nil {
			return err
		}
		report, err = effects.Reconcile(ctx, e.Config, conn, e.options)
		return err
	})
	if gone, ok := errors.AsType[*effects.GoneError](err); ok {
		text := fmt.Sprintf("%s: the JetStream consumer of %s is gone", gone, human.Printable(strings.Join(gone.Names, ", ")))
		return nil, &finding.Error{Err: err, Text: text, Fix: "start the service, which creates it again\n" + human.NewConsumer}
	}
	if errors.Is(err, effects.ErrNoConsumer) {
		err = &finding.Error{Err: err, Fix: "give the database of the service that consumes, and name the consumer with --consumer and --durable"}
	}
	return report, err
}

// checkTable refuses a processed_events whose rows prove no effect. A redelivery must also be able to claim events.
func (e *effectCheck) checkTable(ctx context.Context, conn *pgx.Conn) (err error) {
	if e.table, err = inboxrow.JudgeTable(ctx, conn); err != nil {
		return err
	}
	if e.redelivers {
		return e.table.ForClaims()
	}
	return e.table.ForReading()
}

// effectTexts explain the states that need it.
var effectTexts = map[effects.State]string{ //nolint:gochecknoglobals // constant
	effects.Dead: "in inbox_dead", effects.Waiting: "not acked yet, held, or to be retried",
	effects.Pruned: "acked, and their records are pruned", effects.Lost: "acked, and the database has no record",
	effects.Unknown: "acked, without a record, which may have been pruned", effects.Filtered: "left out by an earlier filter, so never delivered",
	effects.RolledBack: "acked, and the database has no record; a failover or a restore has undone the event, too",
}

// text writes the balance of each consumer for people, with what to type next.
func (e *effectCheck) text(p human.OutputStyle, r *effects.Report) string {
	var out strings.Builder
	for _, b := range r.Consumers {
		out.WriteString(e.consumerText(p, b))
	}
	for _, name := range r.Gone {
		out.WriteString(e.goneText(p, name))
	}
	if len(r.Others) > 0 && e.options.Only == "" {
		fmt.Fprintf(&out, "  without records in this database: %s\n", human.Printable(strings.Join(r.Others, ", ")))
	}
	return out.String()
}

// consumerText writes one consumer's verdict, its counts and its faults, with what to type next.
func (e *effectCheck) consumerText(p human.OutputStyle, b *effects.Balance) string {
	var out strings.Builder
	verdict := p.Paint(human.Green, "BALANCED")
	if b.Faulty() {
		verdict = p.Paint(human.Red, "NOT BALANCED")
	}
	fmt.Fprintf(&out, "stream %s and consumer %s   %s\n", e.Stream, human.Printable(b.Name), verdict)
	for _, state := range effects.States() {
		out.WriteString(effectRow(p, b, state))
	}
	out.WriteString(lostBySubject(p, b))
	if b.BeforeStart > 0 {
		out.WriteString(balanceRow(p, b.BeforeStart, "before_start", "stored before the consumer's start, so not judged"))
	}
	if b.Expired > 0 {
		out.WriteString(balanceRow(p, b.Expired, "expired", "left the stream before they were handled; at most so many"))
	}
	for _, misfit := range b.Misfits {
		fmt.Fprintf(&out, "  %s\n", p.Fit(misfit, 2))
	}
	out.WriteString(missingPartitionsText(b))
	out.WriteString(e.nextFor(b))
	return out.String()
}

// effectRow returns the line with a consumer's count of events in one state. A count of 0 gets no line, except for
// handled and lost events outside a terminal: a script may look for those lines.
func effectRow(p human.OutputStyle, b *effects.Balance, state effects.State) string {
	if n := b.Counts[state]; n > 0 {
		text := effectTexts[state]
		if ids := b.Examples[state]; len(ids) > 0 {
			text += fmt.Sprintf("; for example %.100s", human.Printable(ids[0]))
		}
		return balanceRow(p, n, string(state), text)
	}
	if p.Width == 0 && (state == effects.Handled || state == effects.Lost) {
		return balanceRow(p, 0, string(state), "")
	}
	return ""
}

func missingPartitionsText(b *effects.Balance) string {
	if len(b.MissingPartitions) == 0 {
		return ""
	}
	return fmt.Sprintf("  not judged, because these partitions have no JetStream consumer: %s\n"+
		"  start the service, which creates them again\n  %s\n",
		human.Printable(strings.Join(b.MissingPartitions, ", ")), human.NewConsumer)
}

// goneText is for a registered service that has no JetStream consumer.
func (e *effectCheck) goneText(p human.OutputStyle, name string) string {
	return fmt.Sprintf("stream %s and consumer %s   %s\n"+
		"  its JetStream consumer is gone: start the service, which creates it again\n"+
		"  "+human.NewConsumer+"\n"+
		"  if the service is retired, run this in its database:\n"+
		"    DELETE FROM inbox_consumers WHERE stream = %s AND consumer = %s;\n",
		e.Stream, human.Printable(name), p.Paint(human.Yellow, "NOT JUDGED"), quote.SQL(e.Stream), quote.SQL(name))
}

// nextFor returns what to type next, for each kind of fault in a consumer's balance.
func (e *effectCheck) nextFor(b *effects.Balance) (text string) {
	i := e.consumerInbox
	i.consumer = b.Name
	text = recordsText(b, effects.Lost, effects.Unknown) + cautionText(b) + followUpText(b) + e.nextRedeliver(b)
	if len(b.Misfits) > 0 {
		text += "  next: relay explain " + string(finding.ConsumerPartitions) + "\n"
	}
	if b.Counts[effects.Unknown] > 0 {
		text += "  to decide the unknown events, add --pruned-before with the time up to which records were deleted, or with never\n" +
			"  use never only if no id was ever deleted; otherwise events take effect twice\n"
	}
	if b.Expired > 0 {
		text += "  next: relay explain " + string(finding.ConsumerExpired) + "\n"
	}
	if b.Counts[effects.Dead] > 0 {
		text += "  next: relay inbox dead" + i.flags() + "\n"
	}
	return text
}

// recordsText goes before any advice that leads to a redelivery of the events in these states. relay cannot tell a lost
// effect from one whose record alone is gone, so the text names an event whose effect the operator can look for.
func recordsText(b *effects.Balance, states ...effects.State) string {
	for _, state := range states {
		if ids := b.Examples[state]; len(ids) > 0 {
			return fmt.Sprintf("  relay sees records, not effects: first look for the effects in the service's own tables, such as that of event %.100s\n"+
				"  if they exist, only records are gone (deleted, dropped, or under another name), "+
				"and a redelivery or a new consumer applies these events twice; relay explain %s then says how to end this report\n",
				human.Printable(ids[0]), finding.EffectsLost)
		}
	}
	return ""
}

// cautionText goes before a command that may give an effect to rolled-back events.
func cautionText(b *effects.Balance) string {
	if b.WithoutRow == 0 {
		return ""
	}
	return fmt.Sprintf("  caution: verify has found no row in the outbox for %s of the lost events, "+
		"so they may have been rolled back\n"+
		"  if a failover or a restore can have undone them, first see %s\n", human.Count(b.WithoutRow), rolledBackHelp)
}

const rolledBackHelp = "docs/reference/effects.md#rolled-back-events"

// followUpText goes before a command that runs handlers again. The events that their lost transactions had emitted can
// be in a stream already, and would be emitted once more under new ids.
func followUpText(b *effects.Balance) string {
	if b.Counts[effects.Lost] == 0 {
		return ""
	}
	return "  if its handlers emit events, redelivery can make other services apply those twice:\n" +
		"  first see docs/reference/effects.md#if-the-service-emits-events\n"
}

// nextRedeliver returns the command for a consumer's lost and rolled-back events, if it has any.
func (e *effectCheck) nextRedeliver(b *effects.Balance) string {
	line := e.redeliverLine(b) + rolledBackFlags(b.RolledBackAt)
	lost := b.Counts[effects.Lost] > 0
	rolledBack := b.Counts[effects.RolledBack] > 0
	switch {
	case rolledBack && len(b.RolledBackAt) == 0: // the list is left empty if it would be too long
		return fmt.Sprintf("  the rolled-back events lie in more than %d ranges, too many for a command: see %s\n",
			effects.MostRanges, rolledBackHelp)
	case b.FilterUnknown > 0: // an earlier filter may have left some of the lost events out on purpose
		return e.next(line + " --dry-run  # shows what would be handled, and changes nothing")
	case lost && rolledBack:
		return e.next(line + redeliveryCaveats + "; it also discards what is rolled back")
	case lost:
		return e.next(line + redeliveryCaveats)
	case rolledBack:
		return e.next(line + "  # discards what is rolled back, which would later count as lost")
	}
	return ""
}
