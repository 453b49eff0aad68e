package main

import "fmt"

// handlerFault is what the handler of the faulty service does with one event, the culprit.
type handlerFault string

const (
	hangs          handlerFault = "hangs"
	fails          handlerFault = "fails"
	failsThenHangs handlerFault = "fails, then hangs"
	tooSlow        handlerFault = "is too slow" // for every event

	// flaky is no fault: a healthy service has it, so that its inbox_held is seldom empty.
	flaky handlerFault = "fails one call in five"
)

// consumerFault is what an operator does to the JetStream consumers of the faulty service.
type consumerFault string

const (
	paused      consumerFault = "paused"
	deleted     consumerFault = "deleted"
	wrongFilter consumerFault = "filter"
	oneDelivery consumerFault = "max deliver"
	oneUnacked  consumerFault = "max ack pending"
)

// lastingFault is the fault of a round with --lasting, which nobody corrects, and its circumstances. The zero value is a
// healthy set-up. The test in deploy reads the fields by their names.
type lastingFault struct {
	Handler  handlerFault
	Stopped  bool // all replicas of the service are killed
	Consumer consumerFault
	Refused  bool // NATS refuses the relays the list of consumers
	NoRelay  bool // both relays are killed

	Hold       bool
	Partitions bool
	Quiet      bool // no order follows the culprit
	Cluster    bool // NATS has three servers
}

// drawLastingFault draws the parts of a fault independently. One round in five has no fault, and a cluster for an election.
func drawLastingFault(seed uint64) lastingFault {
	random := draws(seed, setupDraws)
	onceIn := func(n int) bool { return random.IntN(n) == 0 }
	f := lastingFault{Hold: onceIn(2), Partitions: onceIn(4), Quiet: onceIn(2)}
	if onceIn(5) {
		f.Cluster = true
		return f
	}
	for f.healthy() {
		f.Handler = oneOf(random, "", hangs, fails, fails, failsThenHangs, tooSlow)
		f.Stopped = onceIn(3)
		if onceIn(3) {
			f.Consumer = oneOf(random, paused, deleted, wrongFilter, oneDelivery, oneUnacked)
		}
		f.Refused = onceIn(6)
		f.NoRelay = onceIn(15)
	}
	f.Cluster = !f.Refused && onceIn(4) // only a server in this process can be given permissions
	return f
}

func (f lastingFault) healthy() bool {
	return f == lastingFault{Hold: f.Hold, Partitions: f.Partitions, Quiet: f.Quiet, Cluster: f.Cluster}
}

// callsBeforeTheRest is how often the handler must have got the culprit before the other parts of the fault begin. At
// the second call a service with Hold has moved the event to inbox_held.
func (f lastingFault) callsBeforeTheRest() int {
	return map[handlerFault]int{hangs: 1, fails: 2, failsThenHangs: 2}[f.Handler]
}

func (f lastingFault) String() string {
	type plain lastingFault
	return fmt.Sprintf("%+v", plain(f))
}
