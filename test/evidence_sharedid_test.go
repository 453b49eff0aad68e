package test

import (
	"context"
	"sync"
	"testing"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/test/harness"
)

// Of two rows with one id, only one was delivered. No audit has compared them, so each pass must find that out itself.
func TestPruneKeepsALostEventThatSharesItsID(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const old, young = "now() - interval '45 d'", "now()"
	const payload, topic = `'a', '"other"', `, `'b', '1', `
	onOwnServer := func(t *testing.T) *scene {
		t.Helper()
		return partitionedSceneOn(t, ownPostgres(t, nil))
	}
	for name, c := range map[string]struct {
		scene           func(*testing.T) *scene
		lost, delivered string
	}{
		"older, in a partition":   {partitionedScene, old, payload + young},
		"younger, in a partition": {onOwnServer, young, payload + old},
		"as old, without a key":   {keylessScene, old, payload + old},
		"older, same payload":     {keylessScene, old, topic + young},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := c.scene(t)
			s.createdAt = c.lost
			s.writeUnpublished(1)
			s.Exec(`INSERT INTO outbox VALUES ($1, `+c.delivered+`)`, eventID(1))
			s.createdAt = "now() - interval '10 d'"
			s.deliver(1, "--audit-every=0")
			if c.lost == young { // a pass waits for the slot only on behalf of old rows
				s.awaitNoRowPending(s.WaitConfirmed)
			}

			s.expect(0, reply{"rows": 1, "rows_missing": 1}, "outbox", "prune", "--older-than=7d")
			s.MustDo(s.pruneAll()...)
			s.MustDo(s.pruneAll()...)
			expectKept(t, s.World, eventID(1), eventID(1))

			s.MustDo("accept", "--yes", "--only=topic = 'a' AND payload = '1'")
			s.MustDo(s.pruneAll()...)
			expectKept(t, s.World)
		})
	}
}

func TestPruneDeletesOnlyTheOldCopyOfADeliveredEvent(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := keylessScene(t)
	s.write(1)
	s.Exec(`INSERT INTO outbox SELECT id, topic, payload, created_at - interval '45 d' FROM outbox`)
	s.run()
	s.expect(0, reply{"rows": 1}, "outbox", "prune", "--older-than=7d")
	expectKept(t, s.World, eventID(1))
}

func TestAcceptDoesNotCoverAnotherRowWithTheID(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := keylessScene(t)
	s.writeUnpublished(1)
	s.written, s.createdAt = 0, "now() - interval '45 d'"
	s.writeUnpublished(1)
	s.Exec(`UPDATE outbox SET topic = 'erased' WHERE created_at < now() - interval '7 d'`)
	s.run()
	s.MustDo("accept", "--yes", "--only=topic = 'erased'")
	s.MustDo(s.pruneAll()...)
	expectKept(t, s.World, eventID(1), eventID(1))
}

// A comparison reads the receipts after the rows, so it can see a receipt and not its row.
func TestIDReusedDuringAComparisonIsNoEvidence(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := keylessScene(t)
	s.writeUnpublished(1)
	s.run("--audit-every=0")
	o := reconcile.Options{Wait: harness.Limit, Config: servers.Config{
		Stream: s.StreamName,
		Slot:   slot.Config{Slot: s.Slot, Publication: s.Publication, Tables: []outbox.Table{{Schema: "public", Name: "outbox"}}},
	}}
	o.Passed = sync.OnceValue(func() pglogrepl.LSN { // called between the two
		s.Exec(`INSERT INTO outbox VALUES ($1, 'a', '"other"', now())`, eventID(1))
		s.WaitConfirmed()
		return 0
	})
	all := reconcile.Old(func(rowset.Table) string { return "true" }, nil)
	var tally reconcile.Tally
	s.must(reconcile.Run(t.Context(), connect(t, s.World), s.NC, all, o, func(ctx context.Context, c *reconcile.Comparison) error {
		return c.Each(ctx, tally.Add)
	}))
	if tally.Counts[verdict.Reused] != 1 {
		t.Errorf("got verdicts %v, want one reused id", tally.Counts)
	}
}
