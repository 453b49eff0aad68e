package commands

import (
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/consumer/effects"
	"github.com/relay/relay/internal/sandbox"
)

// lateCaveat stands beside each retry and redelivery that relay advises.
const lateCaveat = "later events of the aggregate may have been handled already"

// These tests play an operator who reads only what relay prints, and count the outcome in the service's own table.

// agreeTo pastes a printed command that asks, and answers yes. It does not check the exit code.
func (w *world) agreeTo(line string) result {
	w.t.Helper()
	return relay(w.t, w.env, "", append(shellArguments(w.t, line), "--yes")...)
}

// write commits one event of the same aggregate for each topic, and returns their ids in that order.
func (b *billing) write(topics ...string) (ids []string) {
	b.t.Helper()
	for _, topic := range topics {
		ids = append(ids, b.column(`INSERT INTO outbox (topic, aggregate_id, payload) VALUES ('`+topic+`', 'order-1', '{}') RETURNING id::text`)...)
	}
	return ids
}

// expectEffects waits for the effect of the last event, and compares all effects with the events, in their order.
func (b *billing) expectEffects(ids ...string) {
	b.t.Helper()
	b.await(`'` + ids[len(ids)-1] + `' IN (SELECT event_id FROM effects)`)
	if got := b.column(`SELECT event_id FROM effects ORDER BY ctid`); !slices.Equal(got, ids) {
		b.t.Errorf("the effects are those of\n%q, want\n%q", got, ids)
	}
}

// awaitIdleSlot waits until the walsender of a stopped relay has gone.
func (b *billing) awaitIdleSlot() {
	b.t.Helper()
	b.await(`NOT active FROM pg_replication_slots WHERE slot_name = '` + b.slot + `'`)
}

// A polling job has sent two rows, whose ids the service has not recorded.
func TestAdviceAfterAPollingJobAndALostSlot(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newBareWorld(t, sandbox.Database(t), sandbox.JetStream(t).URL())
	w.must("outbox create")
	w.must("stream create")
	b := newBilling(w, w.database, inbox.ConsumerConfig("billing"))
	ids := b.write("sent", "sent", "unsent")
	b.exec(`INSERT INTO effects SELECT unnest($1::text[])`, ids[:2])
	shows(t, relay(t, b.env, "doctor"), "# not while a polling job or Debezium publishes the table, or events are sent twice")
	b.must("repair --yes --where topic='unsent'")
	b.serve("")
	b.expectEffects(ids...)

	b.exec(`SELECT pg_drop_replication_slot($1)`, b.slot)
	ids = append(ids, b.write("missed")...)
	got := b.agreeTo(printed(t, relay(t, b.env, "status"), "relay repair"))
	omits(t, got, "drop slot")
	shows(t, got, "send only those that no polling job or other publisher has sent, or they can take effect twice")
	plan := paste(t, b.env, printed(t, got, "relay repair --where true")+" --dry-run")
	shows(t, plan, "include 2 from before relay's service: if a polling job or another publisher has sent them")

	shows(t, b.agreeTo(printed(t, got, "relay accept")), "2 events were abandoned")
	shows(t, b.must("repair --yes --where true"), "there is nothing to send")
	b.startRelay()
	b.expectEffects(append(ids, b.write("later")...)...)
}

// The event that verify names tells a deleted id, whose effect exists, from a lost effect.
func TestAdviceForEventsWithoutARecord(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	b := newBilling(w, w.database, inbox.ConsumerConfig("billing"))
	b.startRelay()
	b.serve("")
	ids := b.write("placed", "paid")
	b.expect("", exitOK, effectCounts{effects.Handled: 2})
	b.exec(`DELETE FROM processed_events WHERE event_id = $1`, ids[0])

	warning := []string{
		"first look for the effects in the service's own tables, such as that of event " + ids[0],
		"a redelivery or a new consumer applies these events twice", lateCaveat,
		"# only if the effects are missing; otherwise events take effect twice",
	}
	got := relay(t, b.env, "verify --effects")
	shows(t, got, warning...)
	redeliver := shellArguments(t, printed(t, got, "relay inbox redeliver"))
	shows(t, relay(t, b.env, "", append(redeliver, "--dry-run")...), warning...)
	b.expectEffects(ids...)

	// Without the effect, the same advice allows the redelivery.
	b.exec(`DELETE FROM effects WHERE event_id = $1`, ids[0])
	shows(t, relay(t, b.env, "", redeliver...), "a retry of 1 lost event")
	b.expectEffects(ids[1], ids[0])
}

func TestAdviceForADeadLetter(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	b := newBilling(w, w.database, inbox.ConsumerConfig("billing"))
	b.withoutHold = true
	ids := b.write("placed", "paid", "cancelled")
	b.startRelay()
	stop := b.serve(ids[0])
	b.expectEffects(ids[1:]...)
	stop()

	const withoutRow = "if a failover or a restore has undone the event, do not retry it"
	trace := "trace --inbox-url " + b.database + " " + ids[0]
	got := b.must(trace)
	shows(t, got, lateCaveat)
	omits(t, got, withoutRow)
	b.exec(`DELETE FROM outbox`)
	shows(t, b.must(trace), withoutRow)

	retry := printed(t, b.must("inbox dead"), "relay inbox retry")
	if !strings.HasSuffix(retry, lateCaveat) {
		t.Errorf("the retry does not announce the order: %s", retry)
	}
	paste(t, b.env, retry)
	b.serve("")
	b.expectEffects(ids[1], ids[2], ids[0])
}

// The service has had none of the lost messages, so its effects show the order in the new stream.
func TestAdviceForALostStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	b := newBilling(w, w.database, inbox.ConsumerConfig("billing"))
	leader, _ := b.startRelay()
	ids := b.write("placed", "paid")
	b.commit() // waits until the slot has confirmed them
	b.check(b.js().DeleteStream(t.Context(), b.stream))
	ids = append(ids, b.write("shipped")...)

	const stopFirst = "# if the stream was lost, stop the relays first"
	for _, command := range []string{"doctor", "verify", "repair"} {
		shows(t, relay(t, b.env, command), stopFirst)
	}
	got := relay(t, b.env, "status")
	shows(t, got, stopFirst)
	leader.stop()
	b.awaitIdleSlot()
	omits(t, relay(t, b.env, "status"), "relay run")
	got = paste(t, b.env, printed(t, got, "relay setup"))
	shows(t, got, "start the relays after it")
	shows(t, relay(t, b.env, "status"), "relay run  # after the repair below")
	shows(t, b.agreeTo(printed(t, got, "relay repair")), "2 events were sent")
	b.startRelay()

	var err error
	b.consumer, err = b.js().CreateConsumer(t.Context(), b.stream, inbox.ConsumerConfig("billing"))
	b.check(err)
	b.serve("")
	b.expectEffects(ids...)
}

// The application deletes its rows, so the slot has the only copy of an event. Without its publication, that slot can
// deliver nothing.
func TestPlanSaysThatItDropsTheSlot(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	b := newBilling(w, w.database, inbox.ConsumerConfig("billing"))
	leader, _ := b.startRelay()
	b.serve("")
	ids := b.write("delivered")
	b.commit() // waits until the slot has confirmed it
	leader.stop()
	b.awaitIdleSlot()
	b.write("deleted")
	b.exec(`DELETE FROM outbox`)
	ids = append(ids, b.write("kept")...)
	omits(t, b.must("repair --dry-run --wait 1s"), "drop slot")
	b.exec(`DROP PUBLICATION outbox_relay`)

	got := relay(t, b.env, "status")
	shows(t, got, "a repair drops the slot, so pending events arrive only if their rows are still in the table")
	shows(t, b.agreeTo(printed(t, got, "relay repair")), "send 1 event",
		`drop slot "`+b.slot+`" with its pending events: only those that this plan sends will arrive`,
		"has not delivered it, and no longer can", "may be lost: no slot could deliver them")
	b.startRelay()
	b.expectEffects(append(ids, b.write("later")...)...)
}
