package upgrade

import (
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/releases"
)

// TestUpgrade builds each release, and upgrades from it.
func TestUpgrade(t *testing.T) {
	sandbox.Long(t)
	t.Parallel()
	present := buildPrograms(t, releases.WorkingTree)
	for _, release := range releases.All() {
		t.Run(release.Commit, func(t *testing.T) {
			t.Parallel()
			if !release.IsLastOfItsFormat() {
				sandbox.Full(t)
			}
			old := buildPrograms(t, release.Unpack(t))
			for _, c := range upgradeCases(release, old, present) {
				if !c.applies {
					continue
				}
				t.Run(c.name, func(t *testing.T) {
					t.Parallel()
					if c.costly {
						sandbox.Full(t)
					}
					c.run(t)
				})
			}
		})
	}
}

// upgradeCase is one thing that the present version takes over from a release.
type upgradeCase struct {
	name    string
	applies bool // to this release
	costly  bool // only the full run has it, because the long run has a similar case
	run     func(*testing.T)
}

// upgradeCases has the cases of relay and package inbox. test/clients has those of the other languages' packages, which
// alone have added to format 11, and the case of format 12 for all three languages.
func upgradeCases(r releases.Release, old, present programs) []upgradeCase {
	// between reports whether r lies between the first release that has a case and the recent ones.
	between := func(first string) bool { return !r.Is(first) && !r.IsRecent() }
	return []upgradeCase{
		{
			name: "in batches", applies: true, costly: between("0.1.0"),
			run: func(t *testing.T) { upgradeAndBack(t, oldWorld(t, old.relay, harness.Batched), old.relay) },
		},
		{
			name: "one by one", applies: true, costly: true,
			run: func(t *testing.T) { upgradeAndBack(t, oldWorld(t, old.relay, harness.Window100ms), old.relay) },
		},
		{
			name: "data", applies: true,
			run: func(t *testing.T) { inheritsData(t, r, old, present) },
		},
		{
			name: "evidence", applies: r.Since("0.3.0"), // the first with a ledger
			run: func(t *testing.T) { inheritsEvidence(t, r, old.relay) },
		},
		{
			name: "hold", applies: r.Is("0.3.0"), // the last without Config.Hold
			run: func(t *testing.T) { holdAndBack(t, old) },
		},
		{
			name: "aged", applies: r.Is("0.4.0"), // the only one whose expiry damages the ledger
			run: func(t *testing.T) { inheritsAgedLedger(t, old.relay) },
		},
		{
			name: "sweep", applies: r.Since("0.7.0"), costly: between("0.7.0"), // the first to count a sweep's rows
			run: func(t *testing.T) { inheritsSweep(t, old.relay) },
		},
		{
			name: "partitions", applies: r.Since("0.7.0"), costly: between("0.7.0"), // the first to mark those of a job
			run: func(t *testing.T) { inheritsPartitions(t, old.relay) },
		},
		{
			name: "repair", applies: r.Since("0.8.0"), costly: !r.IsRecent(), // the first to note the rows in doubt
			run: func(t *testing.T) { inheritsInterruptedRepair(t, old.relay) },
		},
		{
			name: "rollback", applies: r.Since("0.13.0"), // the first to store a rollback's range
			run: func(t *testing.T) { inheritsRollback(t, old.relay) },
		},
		{
			name: "filters", applies: r.Since("0.13.0"), // the first to copy the filters into the JetStream consumer
			run: func(t *testing.T) { inheritsFilters(t, old, present) },
		},
	}
}
