package evidence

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
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// Of two rows with one id, only one was delivered. No audit has compared them, so each pass must find that out itself.
func TestPruneKeepsALostEventThatSharesItsID(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const old, young = "now() - interval '45 d'", "now()"
	const payload, topic = `'a', '"other"', `, `'b', '1', `
	onOwnServer := func(t *testing.T) *fixture.Scene {
		t.Helper()
		return fixture.PartitionedSceneOn(t, harness.OwnPostgres(t, nil))
	}
	for name, c := range map[string]struct {
		scene           func(*testing.T) *fixture.Scene
		lost, delivered string
	}{
		"older, in a partition":   {fixture.PartitionedScene, old, payload + young},
		"younger, in a partition": {onOwnServer, young, payload + old},
		"as old, without a key":   {fixture.KeylessScene, old, payload + old},
		"older, same payload":     {fixture.KeylessScene, old, topic + young},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := c.scene(t)
			s.CreatedAt = c.lost
			s.WriteUnpublished(1)
			s.Exec(`INSERT INTO outbox VALUES ($1, `+c.delivered+`)`, fixture.EventID(1))
			s.CreatedAt = "now() - interval '10 d'"
			s.Deliver(1, "--audit-every=0")
			if c.lost == young { // a pass waits for the slot only on behalf of old rows
				s.AwaitNoRowPending(s.WaitConfirmed)
			}

			s.Expect(0, fixture.Reply{"rows": 1, "rows_missing": 1}, "outbox", "prune", "--older-than=7d")
			s.MustDo(s.PruneAll()...)
			s.MustDo(s.PruneAll()...)
			fixture.ExpectKept(t, s.World, fixture.EventID(1), fixture.EventID(1))

			s.MustDo("accept", "--yes", "--only=topic = 'a' AND payload = '1'")
			s.MustDo(s.PruneAll()...)
			fixture.ExpectKept(t, s.World)
		})
	}
}

func TestPruneDeletesOnlyTheOldCopyOfADeliveredEvent(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.KeylessScene(t)
	s.Write(1)
	s.Exec(`INSERT INTO outbox SELECT id, topic, payload, created_at - interval '45 d' FROM outbox`)
	s.Run()
	s.Expect(0, fixture.Reply{"rows": 1}, "outbox", "prune", "--older-than=7d")
	fixture.ExpectKept(t, s.World, fixture.EventID(1))
}

func TestAcceptDoesNotCoverAnotherRowWithTheID(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.KeylessScene(t)
	s.WriteUnpublished(1)
	s.Written, s.CreatedAt = 0, "now() - interval '45 d'"
	s.WriteUnpublished(1)
	s.Exec(`UPDATE outbox SET topic = 'erased' WHERE created_at < now() - interval '7 d'`)
	s.Run()
	s.MustDo("accept", "--yes", "--only=topic = 'erased'")
	s.MustDo(s.PruneAll()...)
	fixture.ExpectKept(t, s.World, fixture.EventID(1), fixture.EventID(1))
}

// A comparison reads the receipts after the rows, so it can see a receipt and not its row.
func TestIDReusedDuringAComparisonIsNoEvidence(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.KeylessScene(t)
	s.WriteUnpublished(1)
	s.Run("--audit-every=0")
	o := reconcile.Options{Wait: harness.Limit, Config: servers.Config{
		Stream: s.StreamName,
		Slot:   slot.Config{Slot: s.Slot, Publication: s.Publication, Tables: []outbox.Table{{Schema: "public", Name: "outbox"}}},
	}}
	o.Passed = sync.OnceValue(func() pglogrepl.LSN { // called between the two
		s.Exec(`INSERT INTO outbox VALUES ($1, 'a', '"other"', now())`, fixture.EventID(1))
		s.WaitConfirmed()
		return 0
	})
	all := reconcile.Old(func(rowset.Table) string { return "true" }, nil)
	var tally reconcile.Tally
	s.Must(reconcile.Run(t.Context(), harness.Connect(t, s.World), s.NC, all, o, func(ctx context.Context, c *reconcile.Comparison) error {
		return c.Each(ctx, tally.Add)
	}))
	if tally.Counts[verdict.Reused] != 1 {
		t.Errorf("got verdicts %v, want one reused id", tally.Counts)
	}
}
