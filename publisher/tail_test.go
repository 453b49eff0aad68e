package publisher

import (
	"context"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// The writers that can share a stream with the relay of testOrigin.
var (
	ownRepair    = outbox.Origin{Slot: testOrigin.Slot + outbox.RepairSuffix, System: testOrigin.System}
	otherSlot    = outbox.Origin{Slot: testOrigin.Slot + "_b", System: testOrigin.System}
	otherCluster = outbox.Origin{Slot: testOrigin.Slot, System: "1"}
	noRelay      = outbox.Origin{}
)

func newTailDriver(t *testing.T) *driver {
	t.Helper()
	return newDriver(t, func(*jetstream.StreamConfig) {})
}

// write stores the message of an event as a writer does, and returns its sequence.
func (d *driver) write(writer outbox.Origin, id string, commit pglogrepl.LSN) uint64 {
	d.t.Helper()
	ev := event(id, commit)
	m := nats.NewMsg(ev.Subject)
	m.Header.Set(outbox.HeaderMsgID, id)
	if writer != noRelay {
		m.Header.Set(outbox.HeaderPosition, outbox.FormatPosition(writer, ev.Position))
		m.Header.Set(outbox.HeaderCommittedAt, ev.CommitTime.Format(time.RFC3339Nano))
	}
	ack, err := d.js.PublishMsg(d.t.Context(), m)
	if err != nil || ack.Duplicate {
		d.t.Fatalf("store %s: %+v, %v", id, ack, err)
	}
	return ack.Sequence
}

// tailReader returns a reader of the stream as it is now.
func (d *driver) tailReader(confirmed pglogrepl.LSN) *tailReader {
	d.t.Helper()
	s, err := stream.Inspect(d.t.Context(), d.js.Conn(), "", "S")
	if err != nil {
		d.t.Fatal(err)
	}
	reader := stream.Reader{Conn: d.js.Conn(), Stream: s, Subjects: "s.>"}
	return &tailReader{Reader: reader, origin: testOrigin, confirmed: confirmed, room: 1000}
}

func sequencesOf[K comparable](places map[K]place) (sequences []uint64) {
	for at := range maps.Values(places) {
		sequences = append(sequences, at.seq)
	}
	slices.Sort(sequences)
	return sequences
}

// Wherever the confirmed LSN lies, the tail has every event that PostgreSQL sends again. The messages of the other
// writers have confirmed positions, but those say nothing about the messages of this slot before them.
func TestTailHasEachUnconfirmedEventAmongNeighbours(t *testing.T) {
	t.Parallel()
	d := newTailDriver(t)
	const events = 9
	var own []uint64
	for i := 1; i <= events; i++ {
		own = append(own, d.write(testOrigin, uuidOf(i), pglogrepl.LSN(i*0x100)))
		if i%3 == 0 {
			for n, writer := range []outbox.Origin{otherSlot, otherCluster, ownRepair, noRelay} {
				d.write(writer, uuidOf(100*i+n), 1)
			}
		}
	}
	for confirmed := range events + 1 {
		r := d.tailReader(pglogrepl.LSN((confirmed + 1) * 0x100)) // the commit LSN of the first unconfirmed event
		from, err := r.start(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		got, _, err := r.read(t.Context(), from, nil)
		if err != nil || !slices.Equal(sequencesOf(got.ids), own[confirmed:]) || r.short {
			t.Errorf("%d are confirmed: the tail from %d has %v, want %v; short = %t, %v",
				confirmed, from, sequencesOf(got.ids), own[confirmed:], r.short, err)
		}
	}

	t.Log("the stream has lost its first message")
	d.delete(1)
	for confirmed, short := range map[pglogrepl.LSN]bool{0x200: true, 0x201: false} {
		r := d.tailReader(confirmed)
		if _, err := r.start(t.Context()); err != nil || r.short != short {
			t.Errorf("confirmed up to %s: short = %t, %v", confirmed, r.short, err)
		}
	}
}

// A message with the id of a pending event keeps that event from being sent, so it counts only if it can be that event
// or has displaced it.
func TestTailFindsOnlyMessagesThatCanBeTheEvent(t *testing.T) {
	t.Parallel()
	d := newTailDriver(t)
	const confirmed, repairLSN = 0x200, 0x300
	for i, c := range []struct {
		name            string
		writer          outbox.Origin
		commit          pglogrepl.LSN
		byRelay, repair bool // whether a relay and a repair find it
	}{
		{"its own, just confirmed", testOrigin, confirmed - 1, false, true},
		{"its own, just unconfirmed", testOrigin, confirmed, true, true},
		{"its own, at the repair's end", testOrigin, repairLSN, true, true},
		{"its own, just behind the repair's end", testOrigin, repairLSN + 1, true, false},
		{"a repair's, confirmed", ownRepair, confirmed - 1, false, false},
		{"a repair's, unconfirmed", ownRepair, repairLSN + 1, true, true},
		{"another slot's", otherSlot, confirmed, false, false},
		{"another cluster's", otherCluster, confirmed, false, false},
		{"no relay's", noRelay, 0, false, false},
	} {
		seq := d.write(c.writer, uuidOf(i), c.commit)
		finds := func(repairLSN pglogrepl.LSN, disputed uint64) bool {
			r := d.tailReader(confirmed)
			r.repairLSN = repairLSN
			r.disputed = disputed
			_, found, err := r.read(t.Context(), seq, map[stream.Key]uint64{stream.KeyOf(uuidOf(i)): 7})
			if err != nil {
				t.Fatal(err)
			}
			return found[7].seq == seq
		}
		if relay, repair := finds(0, seq-1), finds(repairLSN, 0); relay != c.byRelay || repair != c.repair {
			t.Errorf("%s: a relay finds it: %t; a repair finds it: %t", c.name, relay, repair)
		}
		if !finds(0, seq) {
			t.Errorf("%s: it is not found at the last sequence of a failed batch", c.name)
		}
	}
}

// There is room for only some ids. The rest begins at the first one that does not fit, and the pending events are found
// behind it, up to L and no further.
func TestTailBehindItsRoom(t *testing.T) {
	t.Parallel()
	d := newTailDriver(t)
	const last = 12
	for i := 1; i <= last; i++ {
		d.write(testOrigin, uuidOf(i), pglogrepl.LSN(i*0x100))
	}
	r := d.tailReader(0)
	d.write(testOrigin, uuidOf(last+1), 0x10000)
	for _, c := range []struct {
		room           int
		pending, found []uint64
		next           uint64
	}{
		{room: last},
		{room: last - 1, next: last},
		{room: 0, next: 1},
		{room: 2, pending: []uint64{3}, found: []uint64{3}, next: 4},
		{room: 2, pending: []uint64{4, last}, found: []uint64{4, last}, next: 3},
		{room: 2, pending: []uint64{last, last + 1}, found: []uint64{last}, next: 3},
	} {
		r.room = c.room
		pending := map[stream.Key]uint64{}
		for _, n := range c.pending {
			pending[stream.KeyOf(uuidOf(int(n)))] = n
		}
		got, found, err := r.read(t.Context(), 1, pending)
		if err != nil || len(got.ids) != c.room || got.next != c.next || !slices.Equal(sequencesOf(found), c.found) {
			t.Errorf("%+v: %d ids, the rest begins at %d, found %v, %v", c, len(got.ids), got.next, sequencesOf(found), err)
		}
	}

	if own, err := r.extend(t.Context()); err != nil || own != last+1 || r.Stream.LastSeq != last+1 {
		t.Errorf("a subject fence would vouch for sequence %d, and L is %d: %v", own, r.Stream.LastSeq, err)
	}
}

// A read that fails must not pass for an empty tail.
func TestUnreadableTailIsAnError(t *testing.T) {
	t.Parallel()
	d := newTailDriver(t)
	d.write(testOrigin, uuidOf(1), 0x100)
	r := d.tailReader(0)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	_, errStart := r.start(ended)
	_, errExtend := r.extend(ended)
	_, _, errRead := r.read(ended, 1, nil)
	_, errAnchor := anchorAt(ended, r, 1)
	if errStart == nil || errExtend == nil || errRead == nil || errAnchor == nil {
		t.Errorf("start: %v; extend: %v; read: %v; anchor: %v", errStart, errExtend, errRead, errAnchor)
	}
}

// The ids stay until PostgreSQL has passed the highest of their positions, in whichever order and way they came.
func TestTailKeepsItsIDsUpToTheHighestPosition(t *testing.T) {
	t.Parallel()
	keep := func(t *tail, id string, at place) {
		if t.ids == nil {
			t.ids = map[stream.Key]place{}
		}
		t.keepID(stream.KeyOf(id), at, at.event.position)
	}
	merge := func(t *tail, id string, at place) {
		var piece tail
		keep(&piece, id, at)
		t.merge(piece)
	}
	ways := map[string]func(*tail, string, place){"read": keep, "merged": merge, "recalled": (*tail).put}
	for name, add := range ways {
		for _, indexes := range [][]uint32{{1, 2}, {2, 1}} {
			var ids tail
			for _, index := range indexes {
				add(&ids, uuidOf(int(index)), place{1, identity{position: outbox.Position{CommitLSN: 5, Index: index}}})
			}
			ids.passed(outbox.Position{CommitLSN: 5, Index: 2})
			if len(ids.ids) != 2 {
				t.Errorf("%s in the order %v: %d ids are left at the last event", name, indexes, len(ids.ids))
			}
		}
	}
}

func TestTailIsThinnedByOneMissingMessage(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change  func(*tailReader)
		thinned bool
	}{
		"whole":                        {func(*tailReader) {}, false},
		"whole, with a limit":          {func(r *tailReader) { r.Stream.MaxMsgsPerSubject = 1 }, false},
		"a hole that no rule has made": {func(r *tailReader) { r.Stream.Messages-- }, false},
		"short":                        {func(r *tailReader) { r.short = true }, true},
		"without its first message": {func(r *tailReader) {
			r.Stream.FirstSeq++
			r.Stream.Messages--
		}, true},
		"a hole, with a limit": {func(r *tailReader) {
			r.Stream.MaxMsgsPerSubject = 1
			r.Stream.Messages--
		}, true},
		"a hole in a work queue": {func(r *tailReader) {
			r.Stream.Retention = "workqueue"
			r.Stream.Messages--
		}, true},
	} {
		var r tailReader
		r.Stream.FirstSeq = 3
		r.Stream.LastSeq = 7
		r.Stream.Messages = 5
		r.Stream.Retention = "limits"
		c.change(&r)
		if got := r.thinned(3); got != c.thinned {
			t.Errorf("%s: thinned = %t", name, got)
		}
	}
}
