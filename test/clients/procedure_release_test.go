package clients

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/releases"
)

// The first release of the packages records no subjects, and has no concurrency.
func TestProceduresBesideTheFirstPackages(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	first := unpackPackages(t, "0.14.0")
	first.relay = first.source.BuildRelay(t)
	t.Run("Python", func(t *testing.T) {
		t.Parallel()
		first.run(t, first.python(t), python(t, "testdata/service.py"))
	})
	t.Run("TypeScript", func(t *testing.T) {
		t.Parallel()
		sandbox.Full(t)
		first.run(t, first.typescript(t), typescript(t, "testdata/service.mts"))
	})
}

// The queues and the key lacking are stored data since this release.
func TestProceduresBesideTheFirstQueues(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	release := unpackPackages(t, "0.15.0")
	play := func(t *testing.T, old, present program) {
		rollout{operator: newOperator(t, old), old: old, present: present}.inheritsQueuesAndLack()
	}
	t.Run("Python", func(t *testing.T) {
		t.Parallel()
		play(t, release.python(t), python(t, "testdata/service.py"))
	})
	t.Run("TypeScript", func(t *testing.T) {
		t.Parallel()
		sandbox.Full(t)
		play(t, release.typescript(t), typescript(t, "testdata/service.mts"))
	})
}

// The names of reissued ids are stored data since this release, whose three consumers write the same names.
func TestReissuedIDsOfTheFirstReleaseWithThem(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	old := unpackPackages(t, "0.16.0").python(t)
	inEachLanguage(t, cases{"dead and handled": func(s *site) { inheritsReissuedIDs(s, old) }})
}

// inheritsReissuedIDs has the old version handle one reissued id, and leave another as a dead letter. The present
// version must take the first for a duplicate when it comes again, and give the second its effect once.
func inheritsReissuedIDs(s *site, old program) {
	const handled, dead = "1 from orders@7 557323699fa5d08d", "2 from orders@7 557323699fa5d08d"
	present := s.service
	s.service = old
	replica := s.replica()
	s.publishMsg(committedAt(1, "1", "before"))
	s.publishMsg(committedAt(1, "2", "before"))
	s.publishMsg(committedAt(2, "1", "after"))
	s.awaitIdle()
	s.retryAll()
	s.publishMsg(committedAt(2, "2", "after"))
	s.expectEffects("1", "2", handled)
	s.expectDead(dead)
	s.terminate(replica)

	s.service = present
	s.replica()
	s.retryAll()
	s.publishMsg(committedAt(3, "1", "after"))
	s.publishMsg(committedAt(3, "2", "after"))
	s.expectEffects("1", "2", handled, dead)
	s.expectDead()
}

type releasedPackages struct {
	releases.Release
	source releases.Source
	relay  string
}

func unpackPackages(t testing.TB, version string) releasedPackages {
	t.Helper()
	release := releases.Named(version)
	return releasedPackages{Release: release, source: release.Unpack(t)}
}

// copyService writes that release's service of this suite into a folder.
func (f releasedPackages) copyService(t testing.TB, name, dir string) string {
	t.Helper()
	text := harness.Execute(t, ".", "git", "show", f.Commit+":test/clients/testdata/"+name)
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func (f releasedPackages) python(t testing.TB) program {
	t.Helper()
	script := f.copyService(t, "service.py", filepath.Join(string(f.source), "clients/python/src"))
	return program{interpreter: sandbox.Python(t), script: script}
}

func (f releasedPackages) typescript(t testing.TB) program {
	t.Helper()
	dir := sandbox.NodeFolder(t)
	client := filepath.Join(dir, "node_modules/relay-inbox")
	if err := os.CopyFS(client, os.DirFS(filepath.Join(string(f.source), "clients/typescript"))); err != nil {
		t.Fatal(err)
	}
	tsc := filepath.Join(sandbox.NodeModules(t), ".bin/tsc")
	harness.Execute(t, client, tsc)
	harness.Execute(t, dir, tsc, "--skipLibCheck", "--module", "nodenext", f.copyService(t, "service.mts", dir))
	return program{interpreter: "node", script: filepath.Join(dir, "service.mjs")}
}

func (f releasedPackages) run(t *testing.T, old, present program) {
	for name, play := range map[string]func(rollout){
		"forward and back":       rollout.forwardAndBack,
		"concurrency on and off": rollout.concurrencyOnAndOff,
		"forced rollback":        rollout.forcedRollback,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			play(rollout{operator: newOperator(t, old), old: old, present: present, oldRelay: f.relay})
		})
	}
}

// rollout begins with the old version.
type rollout struct {
	*operator
	old, present program
	oldRelay     string
}

// deploy replaces the replica, with events while both run.
func (r rollout) deploy(version program, env ...string) {
	r.T.Helper()
	r.service = version
	r.add(env...)
	r.owe(placed, 30)
	r.terminate(r.running[0])
	r.running = r.running[1:]
}

// The upgrade also brings a handler, so the first record already lacks a subject.
func (r rollout) forwardAndBack() {
	r.beforeTheHandler()
	r.deploy(r.present, withBothHandlers)
	r.Await(lackIsNoted)
	r.expectOwed()
	r.expectAlerts(r.oldRelay)

	r.owe(cancelled, 3)
	r.owe(placed, 1)
	r.awaitIdle()
	r.widen(r.subjectSteps())
	if lost := r.watch(r.oldRelay)["inbox_lost_effects"]; lost != 3 {
		r.T.Errorf("the old watcher counts %v skipped events, want 3", lost)
	}
	r.redeliver(r.subjectSteps())
	for _, version := range []program{r.old, r.present} {
		r.deploy(version, withBothHandlers)
		r.owe(cancelled, 2)
		r.expectOwed()
		r.expectAlerts(r.oldRelay)
		r.expectAlerts("")
	}
}

// Each version finishes the rows of the other, and the present one recovers the events that the old one has lacked.
func (r rollout) inheritsQueuesAndLack() {
	for _, version := range []program{r.present, r.old} {
		r.leaveRowsBehind(func() { r.owe(placed, 30) })
		r.service = version
		r.add()
		r.expectOwedInOrder()
		r.stopAll()
	}
	r.add(withBothHandlers)
	r.Await(lackIsNoted)
	r.owe(cancelled, 3)
	r.deploy(r.present, withBothHandlers, "CONCURRENCY=4")
	r.awaitIdle()
	r.widen(r.subjectSteps())
	r.redeliver(r.subjectSteps())
	r.expectOwed()
}

// fillTheTable returns when acked events wait behind one at the closed gate.
func (r rollout) fillTheTable() {
	r.T.Helper()
	r.expectOwed()
	r.Exec(closeGate)
	r.Exec(`WITH new AS (INSERT INTO outbox (topic, aggregate_id, payload)
		VALUES ('order.placed', 'order-0', '"waits at the gate"') RETURNING id) INSERT INTO owed TABLE new`)
	r.Await(`EXISTS (SELECT ` + atTheGate + `)`)
	r.owe(placed, 30)
	r.Await(`(SELECT count(*) FROM inbox_held WHERE aggregate_id = 'order-0') = 11`)
}

// killReplica leaves the rows in the table.
func (r rollout) killReplica() {
	r.T.Helper()
	r.Must(r.running[0].Kill())
	r.running = r.running[1:]
	r.Exec(openGate)
}

func (r rollout) concurrencyOnAndOff() {
	r.add()
	r.deploy(r.present)
	r.deploy(r.present, "CONCURRENCY=4")
	r.fillTheTable()
	r.expectAlerts(r.oldRelay)

	r.add()
	r.killReplica()
	r.owe(placed, 30)
	count := r.block(r.steps("scaling.md", "Switch it off"), "count(*)")
	sandbox.WaitFor(r.T, afterASlowSearch, "the table is empty", func() (bool, error) {
		var rows int
		err := r.Conn.QueryRow(r.T.Context(), count).Scan(&rows)
		return err == nil && rows == 0, err
	})
	r.deploy(r.old)
	r.expectOwedInOrder()
}

func (r rollout) forcedRollback() {
	r.service = r.present
	r.add("CONCURRENCY=4")
	r.fillTheTable()
	r.killReplica()
	r.owe(placed, 30)
	r.Exec(r.block(r.steps("scaling.md", "Switch it off"), "INSERT INTO inbox_dead"))
	r.service = r.old
	r.add()
	r.expectOwedInOrder()
}
