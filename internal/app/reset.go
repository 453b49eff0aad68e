package app

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/relay/relay/internal/human"
	"github.com/relay/relay/internal/workflow"
)

// reset shows what setup --reset destroys, asks, and returns the pipeline to set up.
func (a *app) reset(ctx context.Context, c common, p workflow.Pipeline, yes bool) (workflow.Pipeline, error) {
	return p.Reset(ctx, func(plan workflow.ResetPlan) (bool, error) {
		out := a.stdout
		if c.json {
			out = a.stderr
		}
		if _, err := io.WriteString(out, human.PaperOf(out, a.reader.env).Flow(resetText(c, plan))); err != nil || yes {
			return yes, err
		}
		return a.confirm(ctx)
	})
}

func resetText(c common, plan workflow.ResetPlan) string {
	var b strings.Builder
	step := func(format string, args ...any) { fmt.Fprintf(&b, "  - "+format+"\n", args...) }
	fmt.Fprintf(&b, "relay setup --reset will, on %s and %s:\n", c.Where(), c.NATS.Servers())
	if plan.Slot {
		step("drop slot %q, with the events that it has not delivered", c.Slot.Slot)
	}
	if plan.Publication {
		step("drop publication %q", c.Slot.Publication)
	}
	step("erase the slot's ledger, gaps and parked ids")
	messages := human.Plural(plan.Messages, "message", "messages")
	switch {
	case plan.Shared:
		step("delete this slot's %s from the shared stream %s, and wait up to %s until it forgets their ids",
			messages, c.Stream, human.Span(plan.Window))
	case plan.Stream:
		step("delete stream %s with its %s and its consumers, and recreate it with the same settings", c.Stream, messages)
	}
	step("set up again with the same settings; rows that are in the outbox stay, and are not delivered")
	b.WriteString("Clear the consumers' processed_events too, or they will skip events whose ids they know.\n")
	return b.String()
}
