// Package healing decides whether a relay may recreate its slot unattended. The repair judges the facts that it finds,
// and doctor those that a failover would leave, both with [Judge].
//
// The policy is to stop only where going on would do harm. So rows without evidence and rows that did not stay are no
// reason: they are reported, and waiting for a person would only add to them.
//
// # Tests
//
// Beside its own tests, these run it on real servers (RELAY_TEST_RUN=long adds the slow ones):
//
//	go test ./test/evidence
package healing

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/relay/relay/internal/text/human"
)

// Limits of the rules.
const (
	// A slot that is lost LoopRepairs times within LoopPeriod, without a restart or a failover, is being dropped on
	// purpose.
	LoopRepairs = 10
	LoopPeriod  = 10 * time.Minute

	mostLag = time.Minute // of a promoted standby; a server that is further behind may be a restore or a clone
)

// Facts are what the rules ask about. The zero value of each is no obstacle, so they can be judged as they are
// collected.
type Facts struct {
	// What the catalog shows at any time: see [Standing].
	Unrecorded, Dropped, Withheld bool
	Gap                           string
	Lacks, LacksFix               string // a privilege or a free slot

	Repairs       int    // within LoopPeriod
	SecondPrimary string // the address of another primary

	// What the stream has had, and the database has not.
	Concurrent bool   // events that were committed or stored while this server was a primary
	RolledBack uint64 // events, at most
	Restored   bool   // no promotion explains them
	Lag        time.Duration
	Reissue    bool // their ids are numbers, and nothing shows that the sequence is past them

	// The rows that a repair cannot simply send, apart from those that are parked already.
	Removed, Reused, Poison uint64

	PublishSQL, AdvanceSQL, RenumberSQL string // for the fixes; empty if relay knows no statement
}

// Rule is the name of a rule.
type Rule string

// The rules, in their order.
const (
	Unrecorded    Rule = "unrecorded"
	Dropped       Rule = "dropped"
	Gap           Rule = "gap"
	Withheld      Rule = "withheld"
	Lacks         Rule = "lacks"
	Loop          Rule = "loop"
	SecondPrimary Rule = "rival"
	Clone         Rule = "clone"
	Restore       Rule = "restore"
	Reissue       Rule = "reissue"
	Removed       Rule = "removed"
	Reused        Rule = "reused"
	Poison        Rule = "poison"
)

// Refusal is a rule that applies. It is zero if none does.
type Refusal struct {
	Rule      Rule
	Text, Fix string
}

// A manual repair shows its plan and asks, so it may do what an automatic one must not.
const fixRepair = "relay repair  # shows its plan, and asks"

// Judge returns the first rule that applies.
func Judge(f Facts) Refusal {
	renumber := ""
	if f.RenumberSQL != "" {
		renumber = lines("give the rows with a reused id new ids, "+human.OnlyUpdated+":", f.RenumberSQL)
	}
	for _, r := range []struct {
		applies bool
		Refusal
	}{
		{f.Unrecorded, Refusal{Unrecorded, "nothing records that the slot has existed", fixRepair}},
		{f.Dropped, Refusal{Dropped, "it was dropped with relay slot drop", fixRepair}},
		{f.Gap != "", Refusal{Gap, f.Gap, fixRepair}},
		{f.Withheld, Refusal{Withheld, "the publication withholds rows", lines(f.PublishSQL, fixRepair)}},
		{f.Lacks != "", Refusal{Lacks, f.Lacks, f.LacksFix}},
		{f.Repairs >= LoopRepairs, Refusal{
			Loop, fmt.Sprintf("it was recreated %d times within %s, without a restart or a failover: something keeps dropping or invalidating it "+
				"(under Patroni, see ignore_slots)", f.Repairs, LoopPeriod),
			"stop what drops or invalidates the slot, then:\n" + fixRepair,
		}},
		{f.SecondPrimary != "", Refusal{SecondPrimary, f.SecondPrimary + " is a primary, too", "stop or demote the other primary, then:\nrelay run"}},
		{f.Concurrent, Refusal{
			Clone, "the stream has had events of this slot from another server while this one was running as a primary: this is a clone or a second primary",
			"give a clone its own stream; if this database is to succeed the other one, stop that one's relays, then:\nrelay repair --take-over",
		}},
		{f.RolledBack > 0 && f.Restored, Refusal{
			Restore, fmt.Sprintf("the stream has had up to %d events that this database lacks, and no failover explains them: "+
				"this is a restore or a clone, or their rows were deleted", f.RolledBack),
			lines("give a clone its own stream; after a restore, first follow docs/maintenance.md#restore-a-backup, then:",
				f.AdvanceSQL, renumber, fixRepair),
		}},
		{f.RolledBack > 0 && f.Lag > mostLag, Refusal{
			Restore, fmt.Sprintf("this server lacks up to %d stored events, which span %s: "+
				"it is a promoted standby that was that far behind, a restore, a point-in-time recovery, or a clone",
				f.RolledBack, f.Lag.Round(time.Second)),
			lines("give a clone its own stream",
				"after a restore or a recovery, first follow docs/maintenance.md#restore-a-backup",
				"after a failover, make sure that the former primary stays down",
				"then, unless it is a clone:", f.AdvanceSQL, renumber, fixRepair),
		}},
		{f.RolledBack > 0 && f.Reissue, Refusal{
			Reissue, fmt.Sprintf("the failover has rolled back up to %d stored events, whose numeric ids can be issued again", f.RolledBack),
			lines(cmp.Or(f.AdvanceSQL, "make sure that no new row gets one of the ids that relay verify --json lists"), renumber, fixRepair),
		}},
		{f.Removed > 0, Refusal{
			Removed, fmt.Sprintf("the stream has lost %d events that it had stored", f.Removed),
			"relay repair  # sends them again; exclude erased events with --only",
		}},
		{f.Reused > 0, Refusal{
			Reused, fmt.Sprintf("%d events have the id of another stored event", f.Reused),
			lines(cmp.Or(renumber, "insert them again with new ids, "+human.OnlyUpdated+"; relay verify --json names them"), fixRepair),
		}},
		{f.Poison > 0, Refusal{
			Poison, fmt.Sprintf("%d events can never be stored, and --on-poison is halt", f.Poison),
			"relay repair  # parks them, recreates the slot, and prints the statement that corrects a row",
		}},
	} {
		if r.applies {
			return r.Refusal
		}
	}
	return Refusal{}
}

// lines joins those that are not empty.
func lines(all ...string) string {
	return strings.Join(strings.FieldsFunc(strings.Join(all, "\n"), func(r rune) bool { return r == '\n' }), "\n")
}

// IDs is how an outbox gets its ids.
type IDs uint8

// The kinds of ids.
const (
	Random  IDs = iota // no two events get the same
	Numeric            // from a sequence
	Derived            // any other, which the application may issue again after a rollback
)

// Predict judges the failovers that can follow from the present facts: one that loses nothing, and one that rolls a
// stored event back and lets the application issue its id again.
func Predict(now Facts, ids IDs) (lossless, lossy Refusal) {
	worst := now
	worst.RolledBack = 1
	worst.Reissue = ids == Numeric
	if ids != Random {
		worst.Reused++
	}
	return Judge(now), Judge(worst)
}
