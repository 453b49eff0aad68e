package app

import (
	"context"
	"fmt"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/urfave/cli/v2"

	"github.com/relay/relay/internal/health/checkup"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/slot"
)

func (a *app) slotCommand() *cli.Command {
	failover := newFailover()
	timeout := newSetting("timeout", fmt.Sprintf("%.0fs", slot.DefaultCreateTimeout.Seconds()),
		"maximum `time` to wait for running write transactions")
	publication := newSwitch("drop-publication", "drop the publication too")
	force := newConfirmation("force", "drop the slot even if it has undelivered events")
	return a.family("slot", "manage the replication slot and its publication",
		a.command("create", "create the publication and the slot, unless they exist", groupPostgres|groupTable|groupSlot|groupOutput,
			[]*setting{failover, timeout}, func(given *common) work {
				a.readFailover(given, failover)
				limit := a.reader.duration(timeout, time.Second)
				return func(ctx context.Context, c common) error { return a.slotCreate(ctx, c, limit) }
			}),
		a.command("list", "list the server's logical slots and the WAL that they retain", groupPostgres|groupOutput, nil,
			func(*common) work {
				return func(ctx context.Context, c common) error { return a.slotList(ctx, c) }
			}),
		a.slotReleaseCommand(),
		a.command("drop", "drop the slot; events that it has not delivered remain only in the table",
			groupPostgres|groupTable|groupSlot|groupOutput,
			[]*setting{publication, force}, func(*common) work {
				opts := slot.DropOptions{Publication: a.reader.flag(publication), Force: a.reader.flag(force)}
				return func(ctx context.Context, c common) error { return a.slotDrop(ctx, c, opts) }
			}))
}

func (a *app) slotCreate(ctx context.Context, c common, timeout time.Duration) error {
	// An interrupted creation removes what it made, so it must see the signal.
	ctx, stop := withSignals(ctx, exitNow)
	defer stop()
	made, err := c.pipeline().CreateSlot(ctx, timeout)
	if err != nil {
		return err
	}
	return a.printSlot(c.reloaded(ctx), made)
}

// createdSlot is the output of slot create. Its keys are stable.
type createdSlot struct {
	Slot               string   `json:"slot"`
	Publication        string   `json:"publication"`
	Created            bool     `json:"created"` // false if the slot existed
	PublicationCreated bool     `json:"publication_created"`
	StartLSN           string   `json:"start_lsn"`    // the consistent point, or the confirmed LSN of an existing slot
	Joined             []string `json:"joined"`       // tables that an existing slot delivers from now on
	EarlierRows        *int64   `json:"earlier_rows"` // pre-existing rows, which the slot does not deliver
	OwnerSQL           *string  `json:"owner_sql"`    // for the publication's owner, if relay could not record the slot's start
	ResendSQL          *string  `json:"resend_sql"`   // superseded by relay repair; does not keep a transaction's order
}

// printSlot prints the result of slot create, which is also a step of relay setup.
func (a *app) printSlot(c common, made slot.Created) (err error) {
	if c.json {
		joined := make([]string, len(made.Joined))
		for i, table := range made.Joined {
			joined[i] = table.String()
		}
		return human.PrintJSON(a.stdout, createdSlot{
			c.Slot.Slot, c.Slot.Publication, !made.Existed, made.PublicationCreated, made.StartLSN.String(), joined, made.EarlierRows,
			human.OrNil(made.MarkSQL), human.OrNil(made.ResendSQL), //nolint:staticcheck // owner_sql is a stable key
		})
	}
	b := &strings.Builder{}
	if made.Existed {
		fmt.Fprintf(b, "slot %q and publication %q exist on %s and fit (confirmed up to %s)\n",
			c.Slot.Slot, c.Slot.Publication, c.Where(), made.StartLSN)
		for _, table := range made.Joined {
			fmt.Fprintf(b, "  table %s joins: the slot delivers every event that commits there from now on\n", table)
		}
		tellEarlier(b, made)
	} else {
		slotCreated(b, c, made)
	}
	if made.Unrecorded != "" {
		fmt.Fprintf(b, "  the slot's begin is not recorded: publication %q belongs to another role, and this one cannot write relay_state. "+
			"Run this command again after:\n\n%s\n\n", c.Slot.Publication, made.Unrecorded)
	}
	if !made.Existed {
		b.WriteString(c.next("relay run  # after relay stream create, if there is no stream yet"))
	}
	return a.print(b.String())
}

func slotCreated(b *strings.Builder, c common, made slot.Created) {
	if made.PublicationCreated {
		fmt.Fprintf(b, "publication %q created for table %s\n", c.Slot.Publication, c.Slot.TableNames())
	}
	fmt.Fprintf(b, "slot %q created on %s: it delivers every event that commits from %s on\n",
		c.Slot.Slot, c.Where(), made.StartLSN)
	tellEarlier(b, made)
}

// tellEarlier writes how many rows were committed before the slot began to serve their table, which it therefore does
// not deliver. It writes nothing if there are none.
func tellEarlier(b *strings.Builder, made slot.Created) {
	switch {
	case made.EarlierUnknown != nil:
		fmt.Fprintf(b, "  rows that committed before that could not be counted (%s); the slot does not deliver them\n",
			slot.Explain(made.EarlierUnknown))
	case made.EarlierRows != nil && *made.EarlierRows > 0:
		fmt.Fprintf(b, "  %s committed before that, and the slot does not deliver such rows. "+
			"relay repair says which of them are missing in the stream\n", human.Plural(int(*made.EarlierRows), "row was", "rows were"))
		b.WriteString("  if a polling job still publishes the table, relay will send its new events twice: see docs/from-a-poller.md\n")
	}
}

// droppedSlot is the output of slot drop. Its keys are stable.
type droppedSlot struct {
	Slot        string  `json:"slot"`
	Publication *string `json:"publication"` // null without --drop-publication
}

func (a *app) slotDrop(ctx context.Context, c common, opts slot.DropOptions) error {
	err := c.pipeline().DropSlot(ctx, opts)
	if err != nil {
		return servers.Explain(fmt.Sprintf("cannot drop slot %q on %s", c.Slot.Slot, c.Where()), err)
	}
	var publication *string
	also := ""
	if opts.Publication {
		publication = &c.Slot.Publication
		also = fmt.Sprintf(" and publication %q", c.Slot.Publication)
	}
	if c.json {
		return human.PrintJSON(a.stdout, droppedSlot{c.Slot.Slot, publication})
	}
	return a.printf("slot %q%s dropped on %s\n", c.Slot.Slot, also, c.Where())
}

// listedSlot is one slot of `slot list --json`.
type listedSlot struct {
	checkup.SlotReport
	Plugin      string                `json:"plugin"`
	LagBytes    *int64                `json:"lag_bytes"`        // WAL past confirmed_flush_lsn
	Leader      *checkup.LeaderReport `json:"leader"`           // the session that holds the slot
	InactiveFor *float64              `json:"inactive_seconds"` // null while active, and before PostgreSQL 17
}

func (a *app) slotList(ctx context.Context, c common) error {
	ctx, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
	defer cancel()
	var slots []slot.Slot
	err := c.WithPostgres(ctx, func(ctx context.Context, conn *pgx.Conn) (err error) {
		slots, err = slot.List(ctx, conn)
		return err
	})
	if err != nil {
		return servers.Explain("cannot list the slots on "+c.Where(), err)
	}
	if c.json {
		list := make([]listedSlot, len(slots))
		for i := range slots {
			s := &slots[i]
			list[i] = listedSlot{
				SlotReport: *checkup.ReportSlot(s), Plugin: s.Plugin, LagBytes: s.UnconfirmedBytes,
				Leader: checkup.ReportLeader(s.Holder),
			}
			if s.InactiveSince != nil {
				list[i].InactiveFor = new(time.Since(*s.InactiveSince).Seconds())
			}
		}
		return human.PrintJSON(a.stdout, list)
	}
	if len(slots) == 0 {
		return a.printf("no logical slots on %s\n%s", c.Where(), c.next("relay doctor"))
	}
	return a.print(slotsText(human.StyleOf(a.stdout, a.reader.env), slots))
}

// slotsText returns a table of the slots or, if that is too wide for the terminal, a few lines about each.
func slotsText(p human.OutputStyle, slots []slot.Slot) string {
	var wide, narrow strings.Builder
	table := tabwriter.NewWriter(&wide, 0, 0, 3, ' ', 0)
	_, _ = fmt.Fprintln(table, "SLOT\tDATABASE\tPLUGIN\tHELD BY\tCONFIRMED\tBEHIND\tWAL HELD\tWAL STATUS")
	for _, s := range slots {
		cells := []any{
			s.Name, s.Database, s.Plugin, heldBy(s),
			human.TextOr(s.ConfirmedFlushLSN), human.SizeOr(s.UnconfirmedBytes), human.SizeOr(s.RetainedBytes), s.WALStatus,
		}
		_, _ = fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", cells...)
		fmt.Fprintf(&narrow, "%s   database %s, %s\n  held by    %s\n  confirmed  %s, %s behind\n  WAL held   %s, %s\n", cells...)
	}
	_ = table.Flush() // a builder does not fail
	if !p.Holds(wide.String()) {
		return narrow.String()
	}
	return wide.String()
}

func heldBy(s slot.Slot) string {
	if holder := s.HeldBy(); holder != "" {
		return holder
	}
	if s.InactiveSince != nil {
		return "nobody for " + human.Span(time.Since(*s.InactiveSince))
	}
	return "nobody"
}
