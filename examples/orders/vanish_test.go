package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// A host that vanishes sends neither a reset nor an acknowledgement, which a proxy cannot imitate: its kernel still answers.
// So this test drops packets, under the set-up of the production checklist. With -v it prints how long each recovery takes.
func TestServersVanish(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	if os.Getenv(namespaceEnv) == "" {
		rerunInNamespace(t)
		return
	}
	s := newSite(t)
	s.expectRecovery("the database is writable again", s.readOnlyPhase())
	s.expectRecovery("the database's host vanishes", s.losePrimary())
	s.expectRecovery("one of three NATS servers vanishes", s.loseBroker())
	s.expectEachEffectOnce()
}

// readOnlyPhase leaves the consumers with sessions that cannot write, and returns when new sessions can write again.
func (s *site) readOnlyPhase() time.Time {
	s.exec(s.shop, `ALTER DATABASE shipping SET default_transaction_read_only = on`)
	s.exec(s.shipping, `SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = 'shipping' AND pid <> pg_backend_pid()`)
	s.awaitStandstill(15 * time.Second) // lets the consumers' pauses grow
	s.exec(s.shop, `ALTER DATABASE shipping RESET default_transaction_read_only`)
	return time.Now()
}

// awaitStandstill waits until relay says that each consumer has stood still for so long. The alert RelayConsumerStuck rests on
// that figure, so it must grow although a consumer keeps extending or refusing its messages.
func (s *site) awaitStandstill(d time.Duration) {
	start := time.Now()
	s.await("relay sees that all consumers stand still", func() (bool, error) {
		if time.Since(start) < d {
			return false, nil
		}
		var status struct {
			Consumers []struct {
				Still float64 `json:"still_seconds"`
			} `json:"consumers"`
		}
		answer, err := s.relay.Run(s.t.Context(), sandbox.Stretch(harness.Limit), "status", "--json")
		if err == nil {
			err = json.Unmarshal([]byte(answer.Stdout), &status)
		}
		still := 0
		for _, c := range status.Consumers {
			if c.Still >= d.Seconds() {
				still++
			}
		}
		return still == len(s.consumers), errors.Join(err, fmt.Errorf("%+v", status))
	})
}

// losePrimary cuts the primary off while each consumer waits in a transaction, and returns when the standby is promoted.
func (s *site) losePrimary() time.Time {
	s.exec(s.shipping, `BEGIN; LOCK shipments IN SHARE MODE`)
	s.await("each consumer waits for the lock", func() (waiting bool, err error) {
		// The inbox runs eight transactions at a time, and an example one.
		err = s.shop.QueryRow(s.t.Context(), `SELECT count(*) >= 7 + $1 FROM pg_stat_activity WHERE wait_event = 'relation'`,
			len(s.consumers)).Scan(&waiting)
		return waiting, err
	})
	s.network.drop(portOf(s.primary.Addr()))
	s.note("the primary has vanished")
	check(s.t, s.standby.TakeOver(s.t.Context()))
	promoted := time.Now()
	s.connect(s.standby)
	return promoted
}

// loseBroker cuts off the server to which all clients are connected, after making it the leader of the stream and of all
// consumers. It returns when the other two have elected new leaders.
func (s *site) loseBroker() time.Time {
	victim := s.cluster.Nodes()[0]
	s.await(victim.Name()+" leads", func() (bool, error) {
		leaders, err := s.leaders()
		moved := true
		for group, leader := range leaders {
			if leader != victim.Name() {
				moved = false
				_, err = s.request(group.stepDown, fmt.Sprintf(`{"placement": {"preferred": %q}}`, victim.Name()))
			}
		}
		return moved && err == nil, err
	})
	s.awaitEffects()

	s.allowAllBrokers()
	// The ports of the routes that the server has dialled are not known, so it is suspended as well.
	s.network.drop(portOf(victim.Addr()))
	check(s.t, victim.Process().Freeze(s.t.Context()))
	vanished := time.Now()
	s.note(victim.Name() + " has vanished")
	s.await("the other servers lead", func() (bool, error) {
		leaders, err := s.leaders()
		for _, leader := range leaders {
			if leader == "" || leader == victim.Name() {
				return false, nil
			}
		}
		return err == nil, err
	})
	s.t.Logf("NATS has new leaders after %.1f s", time.Since(vanished).Seconds())
	return time.Now()
}

// raftGroup has the API subjects of the stream or of a consumer.
type raftGroup struct{ info, stepDown string }

func (s *site) leaders() (map[raftGroup]string, error) {
	groups := []raftGroup{{"STREAM.INFO.OUTBOX", "STREAM.LEADER.STEPDOWN.OUTBOX"}}
	for _, name := range s.consumers {
		groups = append(groups, raftGroup{"CONSUMER.INFO.OUTBOX." + name, "CONSUMER.LEADER.STEPDOWN.OUTBOX." + name})
	}
	leaders := map[raftGroup]string{}
	for _, group := range groups {
		var info struct {
			Cluster struct {
				Leader string `json:"leader"`
			} `json:"cluster"`
		}
		answer, err := s.request(group.info, "")
		if err == nil {
			err = json.Unmarshal(answer, &info)
		}
		if err != nil {
			return nil, err
		}
		leaders[group] = info.Cluster.Leader
	}
	return leaders, nil
}

// request is impatient, because a group without a leader does not answer.
func (s *site) request(subject, body string) ([]byte, error) {
	answer, err := s.js.Conn().Request("$JS.API."+subject, []byte(body), sandbox.Stretch(250*time.Millisecond))
	if err != nil {
		return nil, err
	}
	return answer.Data, nil
}

// expectRecovery measures from a server's replacement until a new order, and every earlier one, is stored and is shipped. A
// single effect would not show that a hung transaction was given up.
func (s *site) expectRecovery(fault string, replaced time.Time) {
	orders := s.awaitEffects()
	report := func(who string, at time.Time) {
		s.t.Logf("%s: %s after %.1f s", fault, who, at.Sub(replaced).Seconds())
	}
	_, stored := s.message(len(orders))
	report("relay", stored)
	for _, name := range s.consumers {
		var last time.Time
		check(s.t, s.shipping.QueryRow(s.t.Context(), `SELECT max(at) FROM shipments WHERE consumer = $1 AND order_id = ANY ($2)`,
			name, orders).Scan(&last))
		report(name, last)
	}
}

// awaitEffects places an order, and waits until each consumer has shipped all orders up to that one, which it returns.
func (s *site) awaitEffects() []string {
	s.place()
	orders := slices.Clone(s.orders)
	s.await("all orders are shipped", func() (bool, error) { return s.areShipped(orders) })
	return orders
}

func (s *site) areShipped(orders []string) (bool, error) {
	var n int
	err := s.shipping.QueryRow(s.t.Context(), `SELECT count(DISTINCT (consumer, order_id)) FROM shipments WHERE order_id = ANY ($1)`, orders).Scan(&n)
	if want := len(orders) * len(s.consumers); err == nil && n < want {
		err = fmt.Errorf("%d of %d shipments", n, want)
	}
	return err == nil, err
}

// expectEachEffectOnce compares the stream and the shipments with the test's own list of what it has committed.
func (s *site) expectEachEffectOnce() {
	s.note("comparing")
	want := slices.Sorted(slices.Values(s.orders)) // the repair after the failover need not keep the order
	sandbox.WaitFor(s.t, harness.Limit, "the last orders are shipped", func() (bool, error) { return s.areShipped(s.orders) })
	for _, name := range s.consumers {
		sandbox.WaitFor(s.t, recoveryLimit, name+" has no redelivery ahead", func() (bool, error) {
			c, err := s.js.Consumer(s.t.Context(), "OUTBOX", name)
			return err == nil && c.CachedInfo().NumAckPending == 0 && c.CachedInfo().NumPending == 0, err
		})
		rows, _ := s.shipping.Query(s.t.Context(), `SELECT order_id::text FROM shipments WHERE consumer = $1`, name)
		shipped, err := pgx.CollectRows(rows, pgx.RowTo[string])
		check(s.t, err)
		if err := harness.Difference(want, slices.Sorted(slices.Values(shipped))); err != nil {
			s.t.Errorf("%s: %v", name, err)
		}
	}
	stream, err := s.js.Stream(s.t.Context(), "OUTBOX")
	check(s.t, err)
	stored := make([]string, stream.CachedInfo().State.LastSeq)
	for i := range stored {
		stored[i], _ = s.message(i + 1)
	}
	check(s.t, harness.Difference(want, slices.Sorted(slices.Values(stored))))
	s.note(fmt.Sprintf("compared %d orders for %d consumers", len(s.orders), len(s.consumers)))
}

// message returns the event id of a message of the stream, and when it was stored.
func (s *site) message(sequence int) (id string, stored time.Time) {
	sandbox.WaitFor(s.t, harness.Limit, fmt.Sprint("message ", sequence), func() (bool, error) {
		ctx, cancel := context.WithTimeout(s.t.Context(), sandbox.Stretch(time.Second))
		defer cancel()
		m, err := s.stream.GetMsg(ctx, uint64(sequence))
		if err == nil {
			id, stored = m.Header.Get("Nats-Msg-Id"), m.Time
		}
		return err == nil, err
	})
	return id, stored
}
