package app

import (
	"cmp"
	"context"

	"github.com/urfave/cli/v2"

	"github.com/relay/relay/internal/workflow"
)

func (a *app) setupCommand() *cli.Command {
	failover := newFailover()
	newStream := newStreamSettings()
	function := newCheckFunction()
	ordered := newOrderedIDs()
	onSlotLost := newOnSlotLost("`action` of relay run on a lost slot: with halt, setup fails on such a slot; with repair, it leaves it to run")
	change := newChangeSetup("replace the stored set-up with these flags now; running relays without such flags follow")
	reset := newConfirmation("reset", "start over, in development: destroy the slot, the publication, the slot's state and its messages first")
	yes := newConfirmation("yes", "skip the confirmation prompt of --reset")
	takeOver := newConfirmation("take-over", "let --reset also delete the messages that a slot of this name has sent from another PostgreSQL cluster")
	groups := groupPostgres | groupTable | groupSlot | groupNATS | groupStream | groupSubject | groupOutput
	return a.command("setup", "create the table, stream, publication and slot if missing; idempotent", groups,
		append(newStream.all(), failover, function, ordered, onSlotLost, change, reset, yes, takeOver), func(given *common) work {
			a.readFailover(given, failover)
			given.changeSetup = a.reader.flag(change)
			streamOptions := newStream.read(a.reader)
			repair := a.reader.oneOf(onSlotLost) == "repair"
			calls := a.reader.flag(function)
			orderedIDs := a.reader.flag(ordered)
			startOver := a.reader.flag(reset)
			sure := a.reader.flag(yes)
			takesOver := a.reader.flag(takeOver)
			if takesOver && !startOver {
				a.reader.wrong(takeOver, "true", "needs --reset")
			}
			return func(ctx context.Context, c common) (err error) {
				ctx, stop := withSignals(ctx, exitNow) // an interrupted slot creation cleans up
				defer stop()
				p := c.pipeline()
				p.NewStream = streamOptions
				p.RepairLostSlot = repair
				p.CheckFunction = calls
				p.OrderedIDs = orderedIDs
				if startOver {
					if p, err = a.reset(ctx, c, p, sure, takesOver); err != nil {
						return err
					}
				}
				done, err := p.Setup(ctx)
				// The steps that are done are printed even if a later one has failed.
				if err = cmp.Or(err, a.printSteps(c, done)); err != nil || c.json {
					return err
				}
				return a.print(c.reloaded(ctx).next(afterSetup(done)))
			}
		})
}

// afterSetup returns the command to type after a complete set-up.
func afterSetup(done workflow.Steps) string {
	// A slot that is older than the stream does not deliver again what it has confirmed.
	if done.Stream.Created && (done.Slot == nil || done.Slot.Existed) {
		return "relay repair  # sends what the new stream lacks; start the relays after it, or new events overtake those"
	}
	return "relay run  # to try it; production needs the role and flags of docs/production.md"
}

// printSteps prints each step of relay setup as the step's own command would, without a next command.
func (a *app) printSteps(c common, done workflow.Steps) (err error) {
	c.setup = true
	for _, table := range done.Tables {
		err = cmp.Or(err, a.printTable(c, table))
	}
	if done.Stream != nil {
		err = cmp.Or(err, a.printStream(c, *done.Stream))
	}
	if done.Slot != nil {
		err = cmp.Or(err, a.printSlot(c, *done.Slot))
	}
	if done.StateCreated && !c.json && err == nil {
		err = a.print("schema relay_state created for the set-up and the ledger: hide it from migration tools\n")
	}
	return err
}
