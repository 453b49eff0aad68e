package clients

import (
	"strconv"
	"strings"
	"syscall"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

const hasWritten = `SELECT is_called FROM effects_n_seq` // also in a transaction that has not committed

// The frozen replica holds the claim until PostgreSQL ends its session. When it wakes, it must change nothing.
func frozenReplica(s *site) {
	s.impatientConsumer()
	s.publish("freezes", "next")
	frozen := s.replica("TIMEOUT=5")
	s.Await(hasWritten)
	healthy := s.replica(cured)
	s.expectEffects("freezes", "next")
	s.terminate(healthy)
	s.Must(frozen.Thaw())
	s.publish("last")
	s.expectEffects("freezes", "next", "last")
}

// A handler outlasts ack_wait. Its event must not go to a second replica, which would use up its attempts.
func hungReplica(s *site) {
	s.publish("hangs")
	hung := s.replica("TIMEOUT=3600")
	s.Await(hasWritten)
	s.awaitLog(s.replica(cured), ready)
	s.awaitLog(hung, "a handler is slow")
	consumer, err := s.JS.Consumer(s.T.Context(), "OUTBOX", s.durable())
	s.Must(err)
	if deliveries := consumer.CachedInfo().Delivered.Consumer; deliveries != 1 {
		s.T.Errorf("%d deliveries", deliveries)
	}
	s.Must(hung.Kill())
	s.expectEffects("hangs")
}

func killBeforeCommit(s *site) {
	s.impatientConsumer()
	s.publish("dies", "next")
	s.exitCode(s.replica())
	s.Await(hasWritten)
	s.replica(cured)
	s.expectEffects("dies", "next")
}

func killAfterCommit(s *site) {
	s.impatientConsumer()
	hook, held := sandbox.HoldFirst(func(m sandbox.NATSMessage) bool {
		return m.ToServer && strings.HasPrefix(m.Subject, "$JS.ACK.")
	})
	s.NATSProxy.OnNATS(hook)
	s.publish("first")
	replica := s.replica()
	s.AwaitHold(held)
	s.Await(`EXISTS (SELECT FROM effects)`)
	s.Must(replica.Kill())
	s.NATSProxy.Cut()
	s.publish("next")
	s.replica()
	s.expectEffects("first", "next")
	if deliveries := s.awaitIdle().Delivered.Consumer; deliveries < 3 {
		s.T.Errorf("%d deliveries, so the ack was not lost", deliveries)
	}
}

// The WAL writer is frozen, so the crash loses each commit that has not flushed its own WAL.
func asynchronousCommits(s *site) {
	pg := s.useOwnPostgres(map[string]string{"synchronous_commit": "off"})
	s.publish("first")
	s.replica()
	s.expectEffects("first")
	s.Exec(`CHECKPOINT`)
	writer, err := strconv.Atoi(s.Text(`SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'`))
	s.Must(err)
	s.Must(syscall.Kill(writer, syscall.SIGSTOP))
	s.publish("acked")
	s.awaitIdle()
	harness.StopPostgres(s.T, pg, sandbox.Immediate)
	harness.StartPostgres(s.T, pg, s.World)
	s.publish("last")
	s.expectEffects("first", "acked", "last")
}

// An outage is no failure of the event, and its deliveries do not rise meanwhile.
func readOnlyDatabase(s *site) {
	consumer := s.impatientConsumer()
	s.Exec(closeGate)
	s.publish("waits at the gate")
	replica := s.replica("ATTEMPTS=1", "TIMEOUT=3600")
	s.Await(`EXISTS (SELECT ` + atTheGate + `)`)
	if s.concurrency > 1 {
		s.awaitAcks()
	}
	before, err := consumer.Info(s.T.Context())
	s.Must(err)
	database := `ALTER DATABASE ` + fixture.Ident(s.Conn.Config().Database)
	s.Exec(database + ` SET default_transaction_read_only = on`)
	s.Exec(`SELECT pg_terminate_backend(pid) ` + atTheGate)
	s.awaitLines(replica, "read-only", 3)
	info, err := consumer.Info(s.T.Context())
	s.Must(err)
	if info.Delivered.Consumer != before.Delivered.Consumer {
		s.T.Errorf("%d deliveries during the outage", info.Delivered.Consumer)
	}
	s.Exec(openGate)
	s.Exec(database + ` RESET default_transaction_read_only`)
	s.expectEffects("waits at the gate")
}

// The primary dies under a handler, and the connection to NATS breaks, too. The URL lists the standby first.
func failover(s *site) {
	ctx := s.T.Context()
	primary, standby := s.useSynchronousPair()
	s.impatientConsumer()
	s.Exec(closeGate)
	s.publish("first", "waits at the gate", "last")
	bothHosts := strings.Replace(s.Database, primary.Addr(), standby.Addr()+","+primary.Addr(), 1)
	replica := s.replica("ATTEMPTS=1", "TIMEOUT=3600", "DATABASE_URL="+bothHosts)
	s.Await(`EXISTS (SELECT ` + atTheGate + `)`)

	harness.StopPostgres(s.T, primary, sandbox.Immediate)
	s.NATSProxy.Cut()
	s.Must(standby.TakeOver(ctx))
	s.useDatabase(standby.URL("postgres"))
	s.expectEffects("first", "waits at the gate", "last")
	if strings.Contains(replica.Tail(), primary.Password()) {
		s.T.Error("the log has the password")
	}
}

func deletedConsumer(s *site) {
	ctx := s.T.Context()
	s.publish("1")
	replica := s.replica()
	s.expectEffects("1")
	s.Must(s.JS.DeleteConsumer(ctx, "OUTBOX", s.durable()))
	s.publish("2")
	s.expectEffects("1", "2")

	// While anybody listens to the subject of the fetches, NATS does not answer them with "no responders".
	_, err := s.NC.Subscribe("$JS.API.CONSUMER.MSG.NEXT.OUTBOX."+s.durable(), func(*nats.Msg) {})
	s.Must(err)
	s.Must(s.JS.DeleteConsumer(ctx, "OUTBOX", s.durable()))
	s.publish("3")
	s.expectEffects("1", "2", "3")

	// A lost stream takes its consumers along, and the service has to wait for the new stream.
	stream := s.Stream().CachedInfo().Config
	s.Must(s.JS.DeleteStream(ctx, "OUTBOX"))
	s.awaitLog(replica, "stream not found")
	_, err = s.JS.CreateStream(ctx, stream)
	s.Must(err)
	s.publish("4")
	s.expectEffects("1", "2", "3", "4")
}

func stopFinishesTheEvent(s *site) {
	s.Exec(closeGate)
	s.publish("waits at the gate")
	replica := s.replica()
	s.Await(`EXISTS (SELECT ` + atTheGate + `)`)
	s.Must(replica.Signal(syscall.SIGTERM))
	s.Exec(openGate)
	if code := s.exitCode(replica); code != 0 {
		s.T.Errorf("exit code %d", code)
	}
	s.expectEffects("waits at the gate")
}

func stopWithoutServers(s *site) {
	for setting, complaint := range map[string]string{
		"NATS_URL=nats://shipping:wrong-secret@" + s.NATSProxy.Addr():         "Authorization Violation",
		"DATABASE_URL=postgres://nobody:secret@" + s.PGProxy.Addr() + "/none": "password authentication failed",
	} {
		replica := s.replica(setting)
		s.awaitLog(replica, complaint)
		s.terminate(replica)
	}
	replica := s.replica()
	s.awaitIdle()
	s.Must(s.NATSProxy.Close())
	s.terminate(replica)
}
