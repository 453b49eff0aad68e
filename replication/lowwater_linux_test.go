package replication

import (
	"testing"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/outbox"
)

// Keepalives that come one by one are read several at a time, also the last one.
func TestLowWater_KeepalivesGather(t *testing.T) {
	t.Parallel()
	s, srv := openTCP(t)
	const all = 200
	go func() {
		tick := time.NewTicker(time.Millisecond) // as the commits of a busy neighbour come
		defer tick.Stop()
		for i := range pglogrepl.LSN(all) {
			srv.send(t, keepaliveAt(i+1, false))
			<-tick.C
		}
	}()
	reads := 0
	for start := time.Now(); ; {
		before := s.Buffered()
		m, err := s.Next(time.Now().Add(limit), nil)
		if err != nil {
			t.Fatal(err)
		}
		if !before && m.Kind == Keepalive {
			reads++
		}
		if m.WALEnd == all {
			break
		}
		if time.Since(start) > limit {
			t.Fatal("the last one was not read")
		}
	}
	t.Logf("%d keepalives in %d reads", all, reads)
	if reads > all/2 {
		t.Errorf("%d keepalives took %d reads", all, reads)
	}
}

// Rows that are sent long after their commit are read several at a time, also the last one.
func TestLowWater_BacklogGathers(t *testing.T) {
	t.Parallel()
	s, srv := openTCP(t)
	const all = 300
	committed := time.Now()
	srv.send(t, walDataAt(1, beginMessage(1, committed)), walDataAt(1, outboxRelation()))
	go func() {
		tick := time.NewTicker(200 * time.Microsecond)
		defer tick.Stop()
		for range all {
			srv.send(t, walDataSent(committed.Add(time.Second), 1, insertMessage(outboxOID, "1", "t", "")))
			<-tick.C
		}
	}()
	var ev outbox.Event
	reads := 0
	for n, start := 0, time.Now(); n < all; {
		before := s.Buffered()
		m, err := s.Next(time.Now().Add(limit), &ev)
		if err != nil {
			t.Fatal(err)
		}
		if m.Kind == Event {
			n++
			if !before {
				reads++
			}
		}
		if time.Since(start) > limit {
			t.Fatalf("%d events were read", n)
		}
	}
	t.Logf("%d events in %d reads", all, reads)
	// The session also reads once in each backlogPace, however few rows a slow sender has written.
	if reads > all/2+int(time.Since(committed)/backlogPace) {
		t.Errorf("%d events took %d reads", all, reads)
	}
}
