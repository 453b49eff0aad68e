package publisher

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
)

// After a lost session PostgreSQL sends again what was not confirmed. The ids in the tail tell which events are stored,
// long after the duplicate window.
func TestResumeSkipsWhatIsStored(t *testing.T) {
	eachMode(t, nil, func(t *testing.T, d *driver) {
		d.begin(0)
		events, ids := series(1, 500)
		d.read(events[:300]...)
		d.mustRun()

		d.begin(0x100 * 101) // the first 100 are confirmed
		d.read(events[100:]...)
		d.mustRun()
		d.expect(ids)
		d.expectCounts(Counts{Published: 500, Skipped: 200})
	})
}

// I9: after a failover that lost transactions the same LSNs stand for other events. Skipping goes by id.
func TestI9_TwoTimelines(t *testing.T) {
	eachMode(t, nil, func(t *testing.T, d *driver) {
		d.begin(0)
		events, ids := series(1, 20)
		d.read(events...) // 11 to 20 are lost on the way to the new primary
		d.mustRun()

		d.begin(0x100 * 6) // confirmed before 6
		d.read(events[5:10]...)
		want := ids
		for i := 11; i <= 25; i++ { // at the same positions as those that were lost, and beyond
			id := uuidOf(1000 + i)
			d.read(event(id, pglogrepl.LSN(i*0x100)))
			want = append(want, id)
		}
		d.mustRun()
		d.expect(want)
		d.expectCounts(Counts{Published: 35, Skipped: 5})
	})
}

// I9: an id counts only at a sequence up to L, which the first message expects. If a message is stored behind L, the
// first message is refused, and the next epoch finds both.
func TestI9_StaleLastSequence(t *testing.T) {
	eachMode(t, longWindow, func(t *testing.T, d *driver) {
		d.begin(0)
		events, ids := series(1, 10)
		d.read(events[:4]...)
		plan := d.p.Resume(0)
		res, err := plan.Run(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		// Messages of a dead connection arrive only now: the same events, at their own places.
		late := &Publisher{}
		*late = *New(d.p.cfg, d.p.log)
		t.Cleanup(late.Close)
		ghost := &driver{t: t, p: late, js: d.js, stream: d.stream, awake: make(chan struct{}, 1)}
		ghost.begin(0)
		ghost.read(events[:2]...)
		ghost.mustRun()

		if err := d.p.Apply(plan, res); err != nil {
			t.Fatal(err)
		}
		d.read(events[4:]...)
		d.mustRun()
		d.expect(ids)
		// The server refuses the first message for its sequence. In a batch it checks the id first, and a known id is
		// no fault.
		refused := len(d.ends) == 1 && d.ends[0].Code == finding.Sequence
		if batched := d.stream.CachedInfo().Config.AllowBatchPublish; !batched && !refused || batched && len(d.ends) > 0 {
			t.Errorf("epochs ended with %v", d.ends)
		}
		d.expectCounts(Counts{Published: 8, Skipped: 2})
	})
}

// A tail that is too long for the memory is read in pieces. No event is stored twice, whatever is missing in the tail,
// and whenever the connection is lost.
func TestTailInPieces(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, damage := range map[string]func(*driver){
		"whole":             func(*driver) {},
		"a message is gone": func(d *driver) { d.delete(1) },
		"many are gone": func(d *driver) {
			for seq := uint64(1); seq < 700; seq += 50 {
				d.delete(seq)
			}
		},
		"lost connection": func(d *driver) { d.lose = true },
	} {
		t.Run(name, func(t *testing.T) {
			eachMode(t, nil, func(t *testing.T, d *driver) {
				d.p.cfg.Tail = 64
				d.begin(0)
				events, ids := series(1, 900)
				d.read(events[:700]...)
				d.mustRun()
				d.outlive()
				damage(d)
				stored := len(d.ids())
				d.begin(0)
				for i := 0; i < len(events); i += 30 {
					if d.lose {
						d.p.link.nc.Close()
						_ = d.awaitEnd()
					}
					d.read(events[i : i+30]...)
					d.mustRun()
					if n := len(d.p.tail.ids); n > 64 {
						t.Fatalf("%d ids are in memory", n)
					}
				}
				if got := slices.Sorted(slices.Values(d.ids())); !slices.Equal(got, ids) {
					t.Errorf("the stream has %d messages, want %d, each event once", len(got), len(ids))
				}
				if c := d.p.Counts(); c.Published != 900+700-uint64(stored) || c.Skipped != uint64(stored) {
					t.Errorf("counts are %+v, %d were there", c, stored)
				}
			})
		})
	}
}

// A failed epoch must not forget the ids of events that PostgreSQL has not sent again yet.
func TestTailSurvivesAnEpoch(t *testing.T) {
	eachMode(t, nil, func(t *testing.T, d *driver) {
		d.begin(0)
		events, ids := series(1, 400)
		d.read(events[:300]...)
		d.mustRun()
		d.begin(0)
		d.read(events[:100]...)
		d.mustRun()
		d.p.link.nc.Close()
		d.read(events[100:]...)
		d.mustRun()
		d.expect(ids)
		d.expectCounts(Counts{Published: 400, Skipped: 300})
	})
}

func TestStreamCameBackShorter(t *testing.T) {
	eachMode(t, nil, func(t *testing.T, d *driver) {
		d.begin(0)
		events, _ := series(1, 5)
		d.read(events...)
		d.mustRun()
		if err := d.js.DeleteStream(t.Context(), "S"); err != nil {
			t.Fatal(err)
		}
		if _, err := d.js.CreateStream(t.Context(), d.stream.CachedInfo().Config); err != nil {
			t.Fatal(err)
		}
		err := d.resume(0)
		shorter, is := errors.AsType[*RegressedError](err)
		if !is || shorter.Last != 0 || shorter.Acked != 5 {
			t.Fatalf("error is %v, want a stream that ends at 0 after 5 were acked", err)
		}
		d.p.Regressed(shorter)
		d.begin(0x300)
		d.read(events[2:]...)
		d.mustRun()
		d.expect([]string{uuidOf(3), uuidOf(4), uuidOf(5)})
	})
}

// A new leader has had no ack yet, so only the stream can tell it how old the messages were.
func TestLossBeforeTheFirstAckIsNoExpiry(t *testing.T) {
	eachMode(t, func(c *jetstream.StreamConfig) { c.MaxAge = 7 * 24 * time.Hour }, func(t *testing.T, d *driver) {
		if _, err := d.js.Publish(t.Context(), "s.a", []byte(`{}`)); err != nil {
			t.Fatal(err)
		}
		d.begin(0)
		if err := d.js.DeleteStream(t.Context(), "S"); err != nil {
			t.Fatal(err)
		}
		if _, err := d.js.CreateStream(t.Context(), d.stream.CachedInfo().Config); err != nil {
			t.Fatal(err)
		}
		loss, is := errors.AsType[*RegressedError](d.resume(0))
		if !is || loss.Expired {
			t.Errorf("got %#v, want the loss of a message that has not expired", loss)
		}
	})
}

// The publisher does not read what others store under other subjects, however much that is: a session begins as quickly
// as without these messages.
func TestOthersAreNotRead(t *testing.T) {
	eachMode(t, func(c *jetstream.StreamConfig) { c.Subjects = []string{"s.>", "others.>"} }, func(t *testing.T, d *driver) {
		others := func() {
			for range 3 {
				for range 1000 {
					if _, err := d.js.PublishAsync("others.a", []byte(`{}`)); err != nil {
						t.Fatal(err)
					}
				}
				<-d.js.PublishAsyncComplete()
			}
		}
		d.begin(0)
		events, _ := series(1, 90)
		for i := 0; i < len(events); i += 30 {
			d.read(events[i : i+30]...)
			d.mustRun()
			others()
		}
		d.outlive()
		before := d.p.Counts()
		for _, confirmed := range []int{90, 45, 0} {
			began := time.Now()
			d.begin(pglogrepl.LSN(confirmed*0x100 + 1))
			t.Logf("a session begins after %s", time.Since(began))
			d.read(events[confirmed:]...)
			d.mustRun()
		}
		after := d.p.Counts()
		if after.Published != before.Published || after.Skipped-before.Skipped != 45+90 || after.Foreign != before.Foreign {
			t.Errorf("counts are %+v after %+v", after, before)
		}
	})
}
