package clients

import (
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

func TestProceduresInPython(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	runProcedures(t, python(t, "testdata/service.py"), sandbox.Long)
}

func TestProceduresInTypeScript(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	runProcedures(t, typescript(t, "testdata/service.mts"), sandbox.Full)
}

// runProcedures follows the manual with a package. The two main cases are in the long run, and mark decides that for
// the others.
func runProcedures(t *testing.T, service program, mark func(testing.TB)) {
	for name, c := range map[string]struct {
		play func(*operator)
		mark func(testing.TB)
	}{
		"migration":                       {(*operator).migrationOfTwoSubjects, sandbox.Long},
		"migration of one subject":        {(*operator).migrationOfOneSubject, mark},
		"migration with equal ids":        {(*operator).migrationWithEqualIDs, mark},
		"lost stream at concurrency 4":    {concurrently((*operator).lostStreamAfterAMigration), sandbox.Full},
		"forgotten edit at concurrency 4": {concurrently((*operator).forgottenEdit), sandbox.Full},
		"migration before a repair":       {(*operator).migrationWithAWaitingRepair, mark},
		"lost stream after a migration":   {(*operator).lostStreamAfterAMigration, mark},
		"skipped backlog":                 {(*operator).skippedBacklog, mark},
		"start time beside a start":       {(*operator).startTimeBesideAStart, mark},
		"start of a running service":      {(*operator).startOfARunningService, mark},
		"role with three tables":          {(*operator).roleWithThreeTables, mark},
		"policy on inbox_consumers":       {(*operator).policyRefusesTheRecord, mark},
		"forgotten edit":                  {(*operator).forgottenEdit, sandbox.Long},
		"timely edit, and a move":         {(*operator).timelyEditAndMovedStream, mark},
		"aborted rollout":                 {(*operator).abortedRollout, mark},
		"removed subject":                 {(*operator).removedSubject, mark},
		"narrowed filter":                 {(*operator).narrowedFilter, mark},
		"restore to before a subject":     {(*operator).restoreToBeforeASubject, mark},
		"restore with waiting rows":       {(*operator).restoreWithWaitingRows, mark},
		"event that ends the process":     {(*operator).eventThatEndsTheProcess, mark},
		"dropped tables":                  {(*operator).droppedTables, mark},
		"changed partitions":              {(*operator).changedPartitions, mark},
		"wrong number of partitions":      {(*operator).wrongNumberOfPartitions, mark},
		"name for each partition":         {(*operator).nameForEachPartition, mark},
		"split":                           {(*operator).split, mark},
		"way out of a failing event":      {(*operator).wayOutOfAFailingEvent, mark},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c.mark(t)
			c.play(newOperator(t, service))
		})
	}
}

func concurrently(play func(*operator)) func(*operator) {
	return func(o *operator) {
		o.concurrency = 4
		play(o)
	}
}
