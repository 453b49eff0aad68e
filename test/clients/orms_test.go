package clients

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// outcomes has, for each event, a pattern for the reason of its dead letter, or takesEffect.
type outcomes map[string]string

const (
	takesEffect = ""
	fourAtOnce  = `OPTIONS={"concurrency": 4}`
)

// expectOutcomes publishes the events, each of its own aggregate. A dead letter must have no effect, and any other one.
func (s *site) expectOutcomes(want outcomes) {
	s.T.Helper()
	ids := slices.Sorted(maps.Keys(want))
	s.publishApart(ids...)
	s.awaitIdle()
	s.Await(`NOT EXISTS (SELECT FROM inbox_held)`)
	for _, id := range ids {
		effects := s.Text(`SELECT count(*) FROM effects WHERE id = $1`, id)
		reason := s.Text(`SELECT coalesce(min(reason), '') FROM inbox_dead WHERE event_id = $1`, id)
		right := effects == "1" && reason == ""
		if want[id] != takesEffect {
			right = effects == "0" && regexp.MustCompile(want[id]).MatchString(reason)
		}
		if !right {
			s.T.Errorf("%s: %s effects and the reason %q, want the reason %q", id, effects, reason, want[id])
		}
	}
}

// publishApart gives each event an aggregate of its own.
func (s *site) publishApart(ids ...string) {
	s.T.Helper()
	for _, id := range ids {
		m := event(id)
		m.Header.Set(outbox.HeaderAggregateID, id)
		s.publishMsg(m)
	}
}

// keepsWhatIsCommitted plays the cases that all ORMs share, and an adapter's own.
func keepsWhatIsCommitted(s *site, own outcomes) {
	const undoesOthers = "a statement from outside its transaction"
	want := outcomes{
		"commits":                                takesEffect,
		"commits after a rollback":               takesEffect,
		"commits beside a rollback":              takesEffect,
		"commits and fails":                      "effects_seen_check",
		"commits beside an uncaught failure":     "effects_seen_check",
		"catches an error in a transaction":      "effects_seen_check",
		"commits in a savepoint that rolls back": undoesOthers,
		"writes beside a rollback":               undoesOthers,
		"uses tx beside a rollback":              undoesOthers,
		"leaves a transaction open":              "of its ORM open|await each of them",
		"asks for another level":                 "(?i)isolation.level",
	}
	maps.Copy(want, own)
	s.Exec(`ALTER TABLE effects ADD CHECK (seen <> 'refused')`)
	s.expectOutcomes(want)
	s.expectRows(`SELECT DISTINCT seen FROM effects`, "kept")
}

// readsItsOwnWrites has four attempts open at once, each of which must see the row that it has not committed yet.
func readsItsOwnWrites(s *site, env ...string) {
	ids := fixture.EventIDs(1, 12)
	s.Exec(closeGate)
	s.publishApart(ids...)
	s.replica(append(env, fourAtOnce)...)
	s.Await(`(SELECT count(*) = 4 ` + atTheGate + `)`)
	s.Exec(openGate)
	s.Await(`(SELECT count(*) = 12 FROM processed_events)`)
	s.expectRows(`SELECT id FROM effects ORDER BY id`, ids...)
}

func TestSessionOn(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	service := python(t, "testdata/orms.py")
	own := outcomes{
		"cancels a session":      takesEffect,
		"nests":                  takesEffect,
		"reads after the commit": takesEffect,
		"sets a row factory":     takesEffect,
		"uses its bind":          takesEffect,
	}
	onSite(t, "in turn", service, func(s *site) {
		s.replica()
		keepsWhatIsCommitted(s, own)
	})
	onSite(t, "four at once", service, func(s *site) {
		readsItsOwnWrites(s)
		keepsWhatIsCommitted(s, own)
	})
}

func TestPoolOn(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	service := typescript(t, "testdata/orms.mts", "testdata/orms.prisma")
	minified := bundleWithSecondPG(t, service)
	for _, orm := range []string{"Prisma", "Drizzle", "Kysely"} {
		onSite(t, orm+" in turn", service, func(s *site) {
			replica := s.replica("ORM=" + orm)
			keepsWhatIsCommitted(s, poolOutcomes())
			harness.Says(s.T, "the log", replica.Tail(), "async play (")
		})
		onSite(t, orm+" four at once", service, func(s *site) {
			readsItsOwnWrites(s, "ORM="+orm)
			keepsWhatIsCommitted(s, poolOutcomes())
		})
		onSite(t, orm+" waits for itself", service, func(s *site) {
			s.replica("ORM="+orm, `OPTIONS={"timeout": 3000}`)
			s.expectOutcomes(outcomes{"begins on the outer client": "exceeded its timeout"})
		})
	}
	for _, orm := range []string{"Knex", "TypeORM"} {
		onSite(t, orm+" four at once", service, func(s *site) {
			readsItsOwnWrites(s, "ORM="+orm)
			keepsWhatIsCommitted(s, poolOutcomes())
		})
	}
	playWithSecondPG(t, minified)
}

func poolOutcomes() outcomes {
	return outcomes{
		"asks for the same level": takesEffect, "uses the outer client": takesEffect,
		"writes on after its rollback": takesEffect, "writes on after its commit": takesEffect,
	}
}

// bundleWithSecondPG returns a minified bundle in which the package and the ORMs have different copies of pg.
func bundleWithSecondPG(t *testing.T, service program) program {
	t.Helper()
	nested := filepath.Join(filepath.Dir(service.script), "node_modules", "relay-inbox", "node_modules")
	defer func() { _ = os.RemoveAll(nested) }()
	for _, name := range []string{"pg", "pg-pool", "pg-protocol"} {
		if err := os.CopyFS(filepath.Join(nested, name), os.DirFS(filepath.Join(sandbox.NodeModules(t), name))); err != nil {
			t.Fatal(err)
		}
	}
	return esbuild(t, service, filepath.Join(t.TempDir(), "bundle.mjs"), "--minify", "--format=esm", requireBanner,
		"--external:knex", "--external:typeorm") // those two ask for the drivers of other databases
}

func playWithSecondPG(t *testing.T, bundle program) {
	for _, orm := range []string{"Prisma", "Drizzle", "Kysely"} {
		onSite(t, orm+" minified with a second pg", bundle, func(s *site) {
			// If Prisma opened a pool of its own, it would look for its server in this empty folder.
			s.replica("ORM="+orm, "SECOND_PG=1", "PGHOST="+s.T.TempDir())
			keepsWhatIsCommitted(s, poolOutcomes())
		})
	}
}

// onSite plays a case in a parallel subtest with its own servers.
func onSite(t *testing.T, name string, service program, play func(*site)) {
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		play(newSite(t, service))
	})
}
