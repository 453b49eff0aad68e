package publisher

import (
	"context"
	"slices"
	"testing"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/finding"
)

// The read-back has readBackRequests readers. The message that is not its event lies just behind their first round, and
// differs from the event in one way only.
func TestReadBackChecksTheLastPlacement(t *testing.T) {
	t.Parallel()
	d := newTailDriver(t)
	var stored []placement
	for i := 1; i <= readBackRequests+1; i++ {
		ev := event(uuidOf(i), pglogrepl.LSN(i*0x100))
		seq := d.write(testOrigin, ev.ID, ev.Position.CommitLSN)
		stored = append(stored, placement{seq, ev.ID, identityOf(&ev)})
	}
	e := &epoch{reader: &d.tailReader(0).Reader}
	if result := e.readBack(t.Context(), stored, 0); result.failure != nil || result.read != len(stored) {
		t.Errorf("%d of %d placements hold: %v", result.read, len(stored), result.failure)
	}
	for name, change := range map[string]func(*placement){
		"id":          func(pl *placement) { pl.id = uuidOf(0) },
		"position":    func(pl *placement) { pl.event.position.Index++ },
		"commit time": func(pl *placement) { pl.event.committed++ },
	} {
		placements := slices.Clone(stored)
		last := &placements[len(placements)-1]
		change(last)
		result := e.readBack(t.Context(), placements, 0)
		want := []refutation{{placement: *last, sameID: name != "id"}}
		if result.failure == nil || result.failure.Code != finding.Sequence || !slices.Equal(result.refuted, want) {
			t.Errorf("another %s: refuted are %v, failure %v", name, result.refuted, result.failure)
		}
	}

	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if result := e.readBack(ended, stored, 0); result.failure == nil || result.read != 0 {
		t.Errorf("without an answer %d placements hold: %v", result.read, result.failure)
	}
	if found, err := stored[0].find(ended, e.reader, 0); err == nil || found == stored[0] {
		t.Errorf("a failed request has found %v: %v", found, err)
	}

	t.Log("a late read takes a missing message for removed only if this very stream has reached its sequence")
	created := e.reader.Stream.Created
	beyond := append(slices.Clone(stored[:1]), placement{seq: uint64(len(stored) + 1), id: "lost"})
	if !e.readLate(t.Context(), beyond, created).void || !e.readLate(t.Context(), stored, created.Add(1)).void {
		t.Error("a shorter or another stream has proved the placements")
	}
	if result := e.readLate(t.Context(), stored, created); result.failure != nil {
		t.Error(result.failure)
	}
}

// The last message of an acked batch is read back with that batch, and the first of the next batch is not.
func TestPlacementsAreTakenUpToTheAck(t *testing.T) {
	t.Parallel()
	b := &batches{placements: []placement{{seq: 4}, {seq: 5}, {seq: 6}}}
	taken := b.takePlacements(5)
	if !slices.Equal(taken, []placement{{seq: 4}, {seq: 5}}) || !slices.Equal(b.placements, []placement{{seq: 6}}) {
		t.Errorf("taken are %v, and %v are left", taken, b.placements)
	}
}
