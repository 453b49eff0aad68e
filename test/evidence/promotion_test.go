package evidence

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// The proxy shows no SQL, so these tell two statements by their sizes.

// beginsTurn reports whether a message is the first statement of a turn of the audit.
func beginsTurn(m sandbox.PgMessage) bool {
	const framing = 9
	return m.ToServer && m.Type == 'P' && m.SizeBytes == len("SELECT "+state.AccessSQL)+framing
}

// inspectsSlot reports whether a message is the query of slot.Inspect, which is by far relay's longest.
func inspectsSlot(m sandbox.PgMessage) bool { return m.ToServer && m.Type == 'P' && m.SizeBytes > 6000 }

// prolongSession silences a leader's replication connection, and holds the inspections by which it would notice another primary.
// That prolongs the seconds in which only its audit reaches the new one. The result waits for a whole turn of that audit,
// and calls check meanwhile and afterwards.
func prolongSession(t *testing.T, proxy *sandbox.Proxy) (awaitTurn func(check func())) {
	var turns atomic.Int64
	ofAudit := map[int]bool{}
	proxy.OnPg(func(m sandbox.PgMessage) sandbox.Action {
		switch {
		case beginsTurn(m):
			ofAudit[m.Connection] = true
			turns.Add(1)
		case turns.Load() == 0: // a turn that is under way would be taken for an inspection
		case m.Copy != 0, inspectsSlot(m) && !ofAudit[m.Connection]:
			return sandbox.Hold
		}
		return sandbox.Forward
	})
	awaitTurn = func(check func()) {
		t.Helper()
		want := turns.Load() + 3 // the first may be on an older connection, and the third shows that the second has ended
		sandbox.WaitFor(t, harness.Limit, "the audit takes a turn", func() (bool, error) {
			ended := turns.Load() >= want
			check()
			return ended, nil
		})
	}
	awaitTurn(func() {})
	return awaitTurn
}

// The leader still has its session on a silent primary, while its other connections reach the promoted standby.
func TestAuditJudgesOnlyWhereItsSessionHoldsTheSlot(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s, primary := fixture.FullScene(t)
	standby, err := primary.StartStandby(t.Context())
	s.Must(err)
	t.Cleanup(func() { _ = standby.Close() })
	s.Conn = harness.Connect(t, s.World)
	s.Deliver(1, fixture.Healing, fixture.AuditOften, fixture.FastSweep, fixture.SessionTimeout(10*time.Minute))
	former, onPrimary := s.Relay, s.Conn
	promoted := strings.Replace(s.Database, primary.Addr(), standby.Addr(), 1)
	onStandby := sandbox.Connect(t, promoted)
	s.Conn = onStandby
	s.Await(fixture.HasPoint, s.Written)
	s.Must(standby.TakeOver(t.Context()))
	// What the leader has confirmed on the old timeline is then beyond every LSN of the new one.
	s.Conn = onPrimary
	for range 3 {
		s.Exec(`SELECT pg_logical_emit_message(false, '', ''), pg_switch_wal()`)
	}
	s.WaitConfirmed()

	s.Conn = onStandby
	awaitTurn := prolongSession(t, s.PGProxy)
	leavesAlone := func() {
		t.Helper()
		const audited = `SELECT jsonb_object_agg(section, value) FROM relay_state.slots WHERE section IN ('audit', 'position', 'horizon', 'duty')`
		before, stored := s.Text(audited), s.LastSequence()
		s.Write(20)
		s.PGProxy.SetTarget(standby.Addr())
		awaitTurn(func() {
			if after := s.Text(audited); after != before {
				t.Fatalf("the former leader has changed the audit's state on the new primary from\n%s\nto\n%s", before, after)
			}
			if sent := s.LastSequence() - stored; sent != 0 {
				t.Fatalf("the former leader has sent %d events of the new primary", sent)
			}
		})
	}
	t.Log("the new primary has no slot")
	leavesAlone()

	t.Log("the other relay holds the new slot, and is behind")
	next := s.Start(fixture.Healing, "--audit-every=1h", "--audit-sweep-rate=1kB", fixture.SessionTimeout(10*time.Minute), "--database-url="+promoted)
	next.WaitLog("compared=window")
	next.WaitLog("msg=leading")
	s.WaitConfirmed()
	s.Must(next.Freeze(t.Context()))
	leavesAlone()

	t.Log("the former leader notices, takes over, and completes the repair")
	next.Crash()
	s.PGProxy.OnPg(nil)
	s.PGProxy.Release()
	s.Await(`NOT ` + hasDuty)
	s.Await(fixture.HasPoint, s.Written)
	s.ExpectOnce(s.Written-1, s.Written)
	if log := former.Log(); strings.Contains(log, "code=events_missing") || strings.Contains(log, "code=audit_unavailable") {
		t.Error("the failover has raised a false alarm")
	}
	if code, stdout, _ := s.Do("status"); code > 1 {
		t.Errorf("status exits with %d:\n%s", code, stdout)
	}
}

// A pass that waits for a silent primary must not keep the next session from being audited.
func TestAuditPassEndsWithItsSession(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{})
	s.Deliver(1, fixture.AuditOften)
	s.Relay.WaitLog("audit pass")
	var turnBegun atomic.Bool
	inspections := map[int]int{}
	hook, held := sandbox.HoldFirst(func(m sandbox.PgMessage) bool {
		if _, ofAudit := inspections[m.Connection]; beginsTurn(m) && !ofAudit {
			inspections[m.Connection] = 0
		} else if ofAudit && inspectsSlot(m) {
			inspections[m.Connection]++
			turnBegun.Store(true)
		}
		return inspections[m.Connection] == 2 // the first is that of the check
	})
	s.PGProxy.OnPg(hook)
	// The hook does not recognize a turn that is under way. If that turn compared the next event, no pass would follow.
	sandbox.WaitFor(t, harness.Limit, "the audit begins a turn", func() (bool, error) { return turnBegun.Load(), nil })
	s.Deliver(1)
	select {
	case <-held:
	case <-time.After(harness.Limit):
		t.Fatal("no pass has begun")
	}
	s.Exec(`SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = $1`, s.Slot)
	s.WriteUnpublished(1)
	s.Relay.WaitLog("code=events_missing events=1")
}
