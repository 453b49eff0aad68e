package app

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/consumer/effects"
	"github.com/relay/relay/internal/health/checkup"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/stream"
)

func (a *app) traceCommand() *cli.Command {
	since := newSetting("since", "", "`age or time` to search from, for example 24h or 2006-01-02T15:04:05Z, "+
		"if the row was deleted and the id has no timestamp (a UUIDv7 has one)")
	relay := newRelayURL("`URL` of the leader's HTTP listener, which reports why an event is pending; empty = do not query")
	address := newInboxURL("`URL` of a consumer's database, whose records tell whether the event was handled")
	c := a.command("trace", "locate an event in the table, the stream and each consumer; "+
		"exit code 1 while it is pending, 3 when the stream does not have it",
		groupPostgres|groupTable|groupSlot|groupNATS|groupStream|groupSubject|groupOutput|reportsOutages,
		[]*setting{since, relay, address}, func(*common) work {
			cfg := balance.Config{Since: a.readTime(since)}
			leader := a.readRelay(relay)
			records := a.readInbox(address)
			return func(ctx context.Context, c common) error {
				ctx, stop := a.untilSignal(ctx)
				defer stop()
				cfg.Config = c.Config
				records.common = c
				return a.trace(ctx, c, cfg, leader, records)
			}
		})
	c.ArgsUsage = "ID"
	return c
}

// traced is the answer of trace. Its keys are stable; unknown is null.
type traced struct {
	ID        string           `json:"id"`
	State     string           `json:"state"`      // the name of a kind, as in verify --json, or unknown
	Reason    *string          `json:"reason"`     // why the stream does not have the event
	Table     *string          `json:"table"`      // that has the row
	CreatedAt *time.Time       `json:"created_at"` // of the row, or else of the id
	Message   *tailEvent       `json:"message"`    // null if the stream does not have it
	Consumers []tracedConsumer `json:"consumers"`
	Findings  finding.List     `json:"findings"` // of status, if the event is pending
	MendSQL   *string          `json:"mend_sql"` // template of the statement that corrects a poison event
	Rule      *string          `json:"rule"`     // the name of the rule that has decided the state of a row

	AggregateID *string `json:"aggregate_id"` // of the message, or else of the row

	ruleReason string          // why Rule applies, for the text
	read       bool            // the tables were read
	stored     *stream.Message // nil unless the stream has the event
}

type tracedConsumer struct {
	Name     string          `json:"name"`
	Progress stream.Progress `json:"progress"`        // done, in_work, not_delivered, began_later, other_subject or unavailable
	Dead     *deadReport     `json:"dead,omitempty"`  // its dead letter, if --inbox-url has one
	Retry    string          `json:"retry,omitempty"` // the command that requests a retry

	Effect   effects.State `json:"effect,omitempty"`    // by --inbox-url: handled, dead, discarded, waiting or no_record
	EffectAt *time.Time    `json:"effect_at,omitempty"` // when it was handled or discarded; a repair's copy renews that time

	consumer stream.Consumer
	showDead string // the command that shows the payload of Dead
	repaired bool   // a repair has stored the message, so EffectAt may be the time of a duplicate
}

// trace locates the event, asks the consumers' database if one is given, and asks status why a pending event waits. It
// prints what it has found even if a part of the search has failed, provided that it has a row or a message.
func (a *app) trace(
	ctx context.Context, c common, cfg balance.Config, leader checkup.Relay, records consumerInbox,
) error {
	cfg.Progress = a.progress()
	t, searchErr := findEvent(ctx, cfg, c.argument)
	clearProgress(cfg.Progress)
	if searchErr != nil && t.Table == nil && t.Message == nil {
		return searchErr
	}
	if records.config != nil {
		searchErr = errors.Join(searchErr, t.findEffects(ctx, records))
	}
	if t.State == balance.Pending.String() {
		t.Findings = whyPending(ctx, c, leader)
	}
	var err error
	if c.json {
		err = human.PrintJSON(a.stdout, t)
	} else {
		err = a.print(t.text(human.StyleOf(a.stdout, a.reader.env), c))
	}
	switch {
	case err != nil || searchErr != nil:
		return cmp.Or(err, searchErr)
	case t.State == balance.Pending.String():
		return &exitError{code: exitFailed}
	case t.State != balance.Stored.String():
		return &exitError{code: exitVerdict}
	}
	return nil
}

// whyPending runs relay status, and returns its failures.
func whyPending(ctx context.Context, c common, leader checkup.Relay) finding.List {
	// A lag limit of 0 keeps status from watching for seconds whether the slot moves.
	status := checkup.StatusQuery{Config: c.Config, Relay: leader, Limits: checkup.Limits{Lag: new(time.Duration)}}
	report, _, _ := status.Look(ctx) // the error is among the reasons
	return report.Reasons.From(finding.Fail)
}

// findEvent looks for an event in the tables and the stream, and returns the answer of relay trace, which the status
// page shows, too. The answer is never nil: with an error it has what was found nevertheless, such as the row while
// NATS is down.
func findEvent(ctx context.Context, cfg balance.Config, id string) (*traced, error) {
	found, err := balance.Find(ctx, cfg, id)
	t := &traced{
		ID: found.ID, State: found.Kind.String(), Reason: human.OrNil(found.Reason), Table: human.StringOrNil(found.Table),
		Consumers: []tracedConsumer{}, Findings: finding.List{}, MendSQL: human.OrNil(found.MendSQL), read: found.Read,
		Rule: human.OrNil(found.Rule), ruleReason: found.RuleReason, AggregateID: human.OrNil(found.AggregateID),
	}
	if !found.CreatedAt.IsZero() {
		t.CreatedAt = new(found.CreatedAt.UTC())
	}
	if found.Message != nil {
		t.stored = found.Message
		t.Message = new(tailEventOf(*found.Message, cfg.Slot.Slot))
	}
	for _, one := range found.Consumers {
		t.Consumers = append(t.Consumers, tracedConsumer{Name: one.Name, Progress: one.Progress(found.Message), consumer: one})
	}
	var all []error
	for _, one := range unjoin(err) {
		all = append(all, servers.Explain("cannot look for the event", one))
	}
	return t, errors.Join(all...)
}
