package main

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"

	"github.com/relay/relay/test/rig"
	"github.com/relay/relay/test/setups"
)

// The counts of the step drop-planned.
const (
	plannedDrops      = "repairs under which a partition was to be dropped"
	droppedPartitions = "partitions dropped under a repair's plan"
	vanishedEvents    = "planned events that vanished with them"
)

// dropsPlanned reports whether the round ends with the step drop-planned. Without a ledger, the oracle could not tell
// which events a repair plans.
func (r *round) dropsPlanned() bool {
	return r.migrations && r.setup.Has(setups.Partitioned) && !r.setup.Has(setups.NoState, setups.DeletedAtOnce)
}

// dropPlanned follows a recovery, so the only undelivered events are those that it writes itself, and a repair must plan
// them all. A job drops the partition of some when the repair is about to send its first event.
func (r *round) dropPlanned() {
	r.count(plannedDrops, 1)
	r.stop()
	slotLost := r.oneIn(2)
	// The short path would leave the rows of a past partition out of its plan.
	automatic := slotLost && r.heals && !r.shortPath
	if slotLost {
		r.dropSlot()
	}
	partition, createdAt := r.addPastPartition()
	var doomed []*event
	r.transact(func() []*event {
		if !slotLost {
			r.exec("ALTER PUBLICATION outbox_relay DROP TABLE outbox")
			defer r.exec("ALTER PUBLICATION outbox_relay ADD TABLE outbox")
		}
		doomed = slices.Clone(r.insertRowsAt("order", 1+r.rand.IntN(5), createdAt))
		all := slices.Concat(doomed, r.insertRowsAt("order", 2, r.now))
		for _, e := range all {
			e.unpublished = !slotLost
		}
		return all
	})

	r.migrator.Plan(r.pg.URL(database), rig.Migration{BeforeSend: true, Forced: true, Statement: "DROP TABLE " + partition})
	var log string
	if automatic {
		r.catchUp()
		log = r.leader.Tail()
	}
	code := 0
	manual := !automatic || !r.running() // the relay may have refused
	if manual {
		code, _, log = r.logged("relay repair --yes" + r.comparing())
	}
	r.settleMigrations()
	if len(column[int](r, "SELECT 1 FROM pg_class WHERE relname = $1", partition)) > 0 {
		if code == 0 {
			accounted.failf("the repair has ended without an error, and without beginning to send %v", doomed)
		}
		r.use(repairUnfinished, "repair")
		return
	}
	r.count(droppedPartitions, 1)
	vanished := r.where(func(e *event) bool { return slices.Contains(doomed, e) && !e.delivered() })
	r.checkAccounted(vanished, log)
	if manual && len(vanished) > 0 && code != 3 {
		accounted.failf("repair exits %d, but %v have vanished from its plan", code, vanished)
	}
	r.count(vanishedEvents, len(vanished))
	for _, e := range doomed {
		e.deleted = true
		e.givenUp = !e.delivered() // the operator has been told
	}
}

var (
	vanishedLine = regexp.MustCompile(`events have vanished.* events=(\d+) event_ids=(.*)`)
	anyUUID      = regexp.MustCompile(`[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}`)
)

// checkAccounted checks that a repair's log reports exactly the events that have vanished from its plan.
func (r *round) checkAccounted(vanished []*event, log string) {
	var count int
	var named []string
	for _, match := range vanishedLine.FindAllStringSubmatch(log, -1) {
		count += get(strconv.Atoi(match[1]))
		named = append(named, anyUUID.FindAllString(match[2], -1)...)
	}
	var ids []string
	for _, e := range vanished {
		ids = append(ids, anyUUID.FindAllString(e.id, 1)...)
	}
	slices.Sort(named)
	slices.Sort(ids)
	if got, want := fmt.Sprint(count, named), fmt.Sprint(len(vanished), ids); got != want {
		accounted.failf("%v have vanished from the plan, so the repair must report %s, and not %s", vanished, want, got)
	}
}
