package inbox

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// rollout is a service with a handler for the subject a, whose next version adds b. No event uses up its attempts
// unless the test lowers them.
type rollout struct {
	*consumerWorld
	shape
	old *running
}

// shape is a way to write the service.
type shape struct {
	key     string // begins each key of Handlers
	prefix  string // begins each subject
	durable string // ends the name of the JetStream consumer
	keyOfB  string
	config  Config
}

const (
	rolloutWindow = 4
	stalledText   = "all subjects are stalled"
)

func shapes() map[string]shape {
	return map[string]shape{
		"plain":      {keyOfB: "b.x"},
		"wildcard":   {keyOfB: "b.*"},
		"partitions": {key: "{partition:2}.", prefix: "1.", durable: "-1", keyOfB: "b.x"},
		"Hold":       {keyOfB: "b.x", config: Config{Hold: true}},
	}
}

func beforeRollout(t *testing.T, s shape) *rollout {
	t.Helper()
	if s.config.Attempts == 0 {
		s.config.Attempts = 1_000_000
	}
	s.config.MaxPause = 200 * time.Millisecond
	r := &rollout{consumerWorld: openUndeployed(t), shape: s}
	r.old = r.deployWith("a")
	return r
}

func (r *rollout) deployWith(keys ...string) *running {
	r.t.Helper()
	for i := range keys {
		keys[i] = r.key + keys[i]
	}
	configure := func(c *jetstream.ConsumerConfig) {
		c.MaxAckPending = rolloutWindow
		c.PinnedTTL = 20 * time.Second // so that a short stall of the machine does not hand the pin to another replica
	}
	return r.deploy(Service{Handlers: r.handlers(keys...), Config: r.config, ConfigureConsumer: configure})
}

// abort lets a newer replica add its subject and end. Then come so many events of that subject, and one of the old
// subject.
func (r *rollout) abort(events int) {
	r.t.Helper()
	r.publishOn(r.prefix+"a", "first")
	r.untilRows("effects", 1) // so the old replica has the pin
	r.must(r.deployWith("a", r.keyOfB).stop())
	for i := range events {
		r.publishOn(r.prefix+"b.x", fmt.Sprint("order ", i))
	}
	r.publishOn(r.prefix+"a", "last")
	r.old.log.wait(r.t, "no handler")
}

func (r *rollout) restart() {
	r.t.Helper()
	r.must(r.old.stop())
	r.old = r.deployWith("a")
}

// removeB does what nats consumer edit does.
func (r *rollout) removeB() {
	r.t.Helper()
	narrowed := withFilter(r.consumerConfig(r.name+r.durable), []string{r.name + "." + r.prefix + "a"})
	_, err := r.stream.UpdateConsumer(r.t.Context(), narrowed)
	r.must(err)
}

// awaitLook waits until a replica has recorded a filter with so many subjects as the latest.
func (r *rollout) awaitLook(subjects int) {
	r.t.Helper()
	r.until(fmt.Sprintf(`SELECT EXISTS (SELECT FROM inbox_consumers WHERE durable = '%s'
		AND jsonb_array_length(history #> '{filters,-1,subjects}') = %d)`, r.name+r.durable, subjects))
}

// The log must not advise the filter's edit, which would skip the events that MaxAckPending still holds back.
func TestAbortedRolloutAdvisesARestart(t *testing.T) {
	t.Parallel()
	const events = 3 * rolloutWindow
	r := beforeRollout(t, shapes()["plain"])
	r.abort(events)
	r.old.log.wait(t, stalledText)
	log := r.old.log.String()
	if !strings.Contains(log, "restart all replicas") || strings.Contains(log, "consumer edit") {
		t.Error("want the advice to restart, and not that to edit the filter")
	}
	r.restart()
	r.untilRows("effects", 2)
	r.untilRows("inbox_dead", events)
}

// JetStream keeps delivering the events that were pending at the edit. They wait for nobody.
func TestEditedFilterEndsTheStall(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	for name, s := range shapes() {
		for _, restarts := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, restart %t", name, restarts), func(t *testing.T) {
				t.Parallel()
				r := beforeRollout(t, s)
				r.abort(rolloutWindow)
				if s.config.Hold {
					r.untilRows("inbox_held", rolloutWindow)
				} else {
					r.old.log.wait(t, stalledText)
				}
				r.removeB()
				if restarts {
					r.restart()
				}
				r.untilRows("effects", 2)
				r.untilRows("inbox_dead", rolloutWindow)
			})
		}
	}
}

// Whichever way a replica has given a subject up, it waits for a newer replica again once it has seen the filter
// without it.
func TestSecondRolloutKeepsTheOrder(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	for name, attempts := range map[string]int{"after a restart": 0, "after the last attempt": 75} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := beforeRollout(t, shape{keyOfB: "b.x", config: Config{Attempts: attempts}})
			r.abort(1)
			if attempts == 0 {
				r.restart()
			}
			r.untilRows("inbox_dead", 1)
			r.untilRows("effects", 2)
			r.awaitLook(2)
			r.removeB()
			r.awaitLook(1)

			r.deployWith("a", "b.x")
			r.publishOn("b.x", "again")
			r.publishOn("a", "again")
			r.publishOn("a", "other")
			r.untilRows("effects", 3)
			r.must(r.old.stop())
			r.expectEffects("a/1=a", "a/3=a", "a/6=a", "b.x/4=b.x", "a/5=a")
			r.untilRows("inbox_dead", 1)
		})
	}
}
