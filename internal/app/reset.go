package app

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/workflow"
	"github.com/relay/relay/slot"
)

// reset carries out setup --reset: it prints what will be destroyed, asks for confirmation unless yes is set, and
// destroys it. It returns the pipeline to set up again, which has the settings that were stored.
func (a *app) reset(ctx context.Context, c common, p workflow.Pipeline, yes, takeOver bool) (workflow.Pipeline, error) {
	return p.Reset(ctx, takeOver, func(plan workflow.ResetPlan) (bool, error) {
		out := a.stdout
		if c.json {
			out = a.stderr // stdout is for the documents
		}
		if _, err := io.WriteString(out, human.StyleOf(out, a.reader.env).Flow(resetText(c, plan))); err != nil || yes {
			return yes, err
		}
		return a.confirm(ctx)
	})
}

// resetText lists what setup --reset will do, for the person who must confirm it.
func resetText(c common, plan workflow.ResetPlan) string {
	var b strings.Builder
	step := func(format string, args ...any) { fmt.Fprintf(&b, "  - "+format+"\n", args...) }
	fmt.Fprintf(&b, "relay setup --reset will, on %s and %s:\n", c.Where(), c.NATS.Servers())
	if plan.Slot {
		step("drop slot %q, %s", c.Slot.Slot, pendingText(plan.Pending))
	}
	if plan.Publication {
		step("drop publication %q", c.Slot.Publication)
	}
	step("erase the slot's ledger, gaps and parked ids")
	messages := human.Plural(plan.Messages, "message", "messages")
	if plan.TakenOver > 0 {
		messages += fmt.Sprintf(" (%d from another PostgreSQL cluster)", plan.TakenOver)
	}
	switch {
	case plan.Shared:
		step("delete this slot's %s from the shared stream %s, and wait up to %s until it forgets their ids",
			messages, c.Stream, human.Span(plan.DuplicateWindow))
	case plan.Stream:
		step("delete stream %s with its %s and its consumers, and recreate it with the same settings", c.Stream, messages)
	}
	step("set up again with the same settings; rows that are in the outbox stay, and are not delivered")
	b.WriteString("Clear the consumers' processed_events too, or they will skip events whose ids they know.\n")
	return b.String()
}

// pendingText returns the clause about a slot's pending events in the plan of a reset. p is nil if they cannot be read.
func pendingText(p *slot.Pending) string {
	switch {
	case p == nil:
		return "which cannot be read, with any events that it has not delivered"
	case p.AtLeast:
		return "with at least " + human.Plural(int(p.Events), "pending event", "pending events")
	case p.Events > 0:
		return "with " + human.Plural(int(p.Events), "pending event", "pending events")
	}
	return "which has no pending events"
}
