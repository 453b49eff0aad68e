package environment

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

const (
	noConnection = "too many connections for role"
	oldEvents    = 3
)

// busyPair is a leader and a standby beside a writer. They share a role and its connection limit with the commands.
type busyPair struct {
	*fixture.Scene
	role, as   string // as is the flag for that role's database URL
	relays     []*harness.Relay
	stopWriter func()
}

func startBusyPair(t *testing.T, limit int) *busyPair {
	t.Helper()
	p := &busyPair{Scene: fixture.NewScene(t, harness.Config{})}
	p.role, p.as = fixture.LeastRole(t, p.World)
	p.Exec(state.GrantSQL(p.role) + fmt.Sprintf(`ALTER ROLE %s CONNECTION LIMIT %d`, p.role, limit))
	p.writeOld()
	for _, logged := range []string{"old events are deleted", "standing by: the slot is held"} {
		relay := p.Start(p.as, fixture.Healing, "--retention=24h")
		relay.WaitLog(logged)
		p.relays = append(p.relays, relay)
	}
	writer := harness.Connect(t, p.World)
	p.stopWriter = fixture.Repeat(200*time.Millisecond, func() {
		if _, err := writer.Exec(t.Context(), `INSERT INTO outbox (topic, payload) VALUES ('a', '0')`); err != nil {
			t.Error(err)
		}
	})
	return p
}

func (p *busyPair) writeOld() {
	p.CreatedAt = fixture.TwoDaysAgo
	p.Write(oldEvents)
	p.CreatedAt = "now()"
}

// keepsOnlyTheRecorder waits for a moment, after the leader's first inspection, in which neither relay has a connection
// other than the one for the receipts.
func (p *busyPair) keepsOnlyTheRecorder() {
	p.T.Helper()
	p.AwaitAge(6 * time.Second)
	p.Await(`SELECT count(*) <= 1 FROM pg_stat_activity WHERE usename = $1 AND backend_type = 'client backend'`, p.role)
}

// succeeds runs a command. At these limits, one that meets the audit or an inspection may find no connection, and is
// repeated.
func (p *busyPair) succeeds(command ...string) {
	p.T.Helper()
	sandbox.WaitFor(p.T, harness.Limit, command[0]+" gets its connections", func() (bool, error) {
		code, out, errs := p.Do(append(command, p.as)...)
		if code != 0 && !strings.Contains(out+errs, noConnection) {
			p.T.Fatalf("%s: exit code %d: %s%s", command, code, out, errs)
		}
		p.T.Logf("%s: exit code %d", command, code)
		return code == 0, nil
	})
}

// givesWay holds a verify up in its snapshot, so that a migration gets its lock only if the lock guard can connect.
func (p *busyPair) givesWay() {
	p.T.Helper()
	viaProxy := strings.Replace(p.as, sandbox.PG(p.T).Addr(), p.PGProxy.Addr(), 1)
	hook, held := sandbox.HoldFirst(fixture.ReadOfSnapshot())
	p.PGProxy.OnPg(hook)
	verify := p.StartCommand("verify", viaProxy)
	sandbox.WaitFor(p.T, harness.Limit, "verify has its snapshot", func() (bool, error) {
		if !verify.Running() {
			harness.Says(p.T, "verify", verify.Log(), noConnection)
			verify = p.StartCommand("verify", viaProxy)
		}
		select {
		case <-held:
			return true, nil
		default:
			return false, nil
		}
	})
	p.MigrateAndWrite()
	p.PGProxy.Release()
	verify.WaitLog(fixture.GivingWay)
	verify.Exit()
}

// losesSlot drops the slot under the pair, with an event that only the table has.
func (p *busyPair) losesSlot() {
	p.T.Helper()
	p.Exec(`ALTER ROLE ` + p.role + ` NOREPLICATION`)
	p.Exec(`SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = $1`, p.Slot)
	p.LoseSlot(1)
	p.Exec(`ALTER ROLE ` + p.role + ` REPLICATION`)
}

func TestPairLeavesRoomAtALowConnectionLimit(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, limit := range []int{4, 5, 6} {
		t.Run(fmt.Sprint(limit), func(t *testing.T) {
			t.Parallel()
			if limit != 5 { // the limit of the manual
				sandbox.Full(t)
			}
			p := startBusyPair(t, limit)
			defer p.stopWriter()
			p.writeOld()
			p.WaitConfirmed()
			p.keepsOnlyTheRecorder()
			p.succeeds("status")
			p.succeeds("verify")
			p.succeeds("outbox", "prune", fixture.PruneAge)
			p.givesWay()

			p.Write(1)
			p.WaitConfirmed()
			p.Must(p.Stream().DeleteMsg(t.Context(), p.LastSequence()))
			p.succeeds("repair", "--yes")

			p.losesSlot()
			sandbox.WaitFor(t, 3*harness.Limit, "a relay repairs the slot", func() (bool, error) {
				return strings.Contains(p.relays[0].Log()+p.relays[1].Log(), "code=slot_repaired"), nil
			})
			p.stopWriter()
			p.WaitConfirmed()
			stored := p.IDs()
			const balanced = `SELECT count(*) = $1 AND bool_and(id::text = ANY ($2)) FROM outbox`
			if p.Text(balanced, len(stored)-2*oldEvents, stored) != "true" {
				t.Error("the stream does not have exactly the table's events and the pruned ones")
			}
		})
	}
}
