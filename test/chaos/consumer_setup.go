package main

import (
	"fmt"
	"math/rand/v2"
	"time"
)

// slowness is the reason why commits take long enough for a fault to meet them.
type slowness string

const (
	fastCommits    slowness = "fast commits"
	slowDisk       slowness = "a slow disk"
	laggingStandby slowness = "a lagging synchronous standby"
)

// marketSetup is what a seed fixes before the first fault.
type marketSetup struct {
	pooled   bool // the services connect through PgBouncer
	commits  slowness
	services []serviceKind
	aging    *agingPlan // nil: no id is pruned in this round
}

// serviceKind has the settings of a service. Its replicas get them as JSON.
type serviceKind struct {
	Name     string // of the consumer
	Replicas int
	Spared   bool // no replica is ever killed or frozen, so the service has no crash to count

	Partitions  bool
	HandleBatch bool
	Hold        bool
	Batch       int
	Concurrency int
	Attempts    int
	AckWait     time.Duration
	Timeout     time.Duration
	StopTimeout time.Duration
	EvictAfter  time.Duration

	PruneOlderThan time.Duration

	Slow    time.Duration // how long the handler takes for a few events
	Commits bool          // the handler ends with "return tx.Commit(ctx)"

	Routine bool     // it runs inbox.DDL and then inbox.Run on its own connections, and its handler never fails
	Topics  []string // of its filter; none: all

	SpedUp         bool // its pauses are the defaults, divided by speedUp
	WithoutHistory bool
	Fault          handlerFault
}

// The parts of a round draw from separate sequences of the seed, so that the timing of one does not change another.
const (
	setupDraws = iota
	serverDraws
	serviceDraws // and one more for each further service

	wakingDraws = 100 // the same, for the faults after a repair
)

func draws(seed uint64, part int) *rand.Rand {
	return rand.New(rand.NewPCG(seed, uint64(part))) //nolint:gosec // the seed fixes the round
}

func oneOf[T any](random *rand.Rand, values ...T) T { return values[random.IntN(len(values))] }

// drawSetup returns the set-up of a round with faults. Half of its services are spared.
func drawSetup(seed uint64) marketSetup {
	random := draws(seed, setupDraws)
	setup := marketSetup{
		pooled:  oneOf(random, true, true, false),
		commits: oneOf(random, laggingStandby, laggingStandby, laggingStandby, slowDisk, slowDisk, fastCommits),
		services: []serviceKind{
			drawService(random, refusedService, true),
			drawService(random, "spared-2", true),
			drawService(random, "killed-1", false),
			drawService(random, "killed-2", false),
		},
	}
	if oneOf(random, false, true) {
		setup.aging = drawAging(random, setup.services)
		// Only a batch takes the duplicates in front of a held event along into inbox_held.
		holder := &setup.services[random.IntN(len(setup.services))]
		holder.Hold = true
		holder.HandleBatch = true
	}
	return setup
}

func drawService(random *rand.Rand, name string, spared bool) serviceKind {
	k := serviceKind{
		Name:        name,
		Replicas:    oneOf(random, 1, 2, 2, 3),
		Spared:      spared,
		Partitions:  oneOf(random, false, false, true),
		HandleBatch: oneOf(random, false, true),
		Hold:        oneOf(random, false, true),
		Batch:       oneOf(random, 0, 0, 10),
		Concurrency: oneOf(random, 4, 8),
		AckWait:     oneOf(random, 2*time.Second, 4*time.Second),
		StopTimeout: oneOf(random, 300*time.Millisecond, time.Second, 3*time.Second),
		Commits:     oneOf(random, false, false, true),
	}
	k.Slow = oneOf(random, 0, k.StopTimeout/2, k.StopTimeout+time.Second, k.StopTimeout+time.Second)
	// A slow handler alone stays within the Timeout. One that also waits for a lock or a commit may not.
	k.Timeout = oneOf(random, 0, k.Slow+time.Second)
	if !spared { // by default a frozen replica would block the others for half of a short round
		k.EvictAfter = 3 * time.Second
	}
	if name == refusedService {
		k.Attempts = refusedServiceAttempts
	}
	return k
}

// routineSetup returns the set-up for routine work, which is always the same. The last service has a filter.
func routineSetup() marketSetup {
	kinds := []serviceKind{
		{Name: "plain", Replicas: 2},
		{Name: "batches-hold", HandleBatch: true, Hold: true, Replicas: 2},
		{Name: "partitions-hold", Partitions: true, Hold: true, Replicas: 3},
		{Name: "partitions-batches", Partitions: true, HandleBatch: true, Replicas: 3},
		{Name: "filtered", Hold: true, Replicas: 2, Topics: []string{"order"}},
	}
	for i := range kinds {
		k := &kinds[i]
		k.Routine = true
		k.Spared = true
		k.Concurrency = 3
		k.AckWait = 4 * time.Second
		k.EvictAfter = 3 * time.Second
	}
	return marketSetup{commits: fastCommits, services: kinds}
}

func (s marketSetup) String() string {
	path := "a direct connection"
	if s.pooled {
		path = "PgBouncer"
	}
	text := fmt.Sprintf("%s, and %s", path, s.commits)
	for _, k := range s.services {
		text += "\n" + k.String()
	}
	if s.aging != nil {
		text += "\n" + s.aging.String()
	}
	return text
}

func (k serviceKind) String() string {
	return fmt.Sprintf("%s: replicas=%d partitions=%t HandleBatch=%t Hold=%t Batch=%d Concurrency=%d AckWait=%s Timeout=%s StopTimeout=%s slow=%s commits=%t",
		k.Name, k.Replicas, k.Partitions, k.HandleBatch, k.Hold, k.Batch, k.Concurrency,
		k.AckWait, k.Timeout, k.StopTimeout, k.Slow, k.Commits)
}
