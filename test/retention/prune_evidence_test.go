package retention

import (
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

func TestPruneDeletesRowsThatOutliveTheirMessages(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	fixture.EachForgetfulStream(t, func(s *fixture.Scene) {
		s.WriteUnpublished(2)
		s.Expect(0, fixture.Reply{"rows": 5, "rows_missing": 2}, s.PruneAll()...)
		fixture.ExpectKept(s.T, s.World, fixture.EventIDs(6, 7)...)
	})
}

func TestPruneWorksForAUserThatCannotReadTheStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	_, w := harness.StartNATSWithUsers(t, &server.User{Username: "pruner", Password: "pw", Permissions: &server.Permissions{
		Publish: &server.SubjectPermission{Allow: []string{"$JS.API.STREAM.INFO.*"}},
	}})
	s := fixture.SceneOf(t, w)
	s.Deliver(5)
	s.WriteUnpublished(2)
	s.Expect(0, fixture.Reply{"rows": 5}, s.PruneAll("--nats-url=nats://"+w.NATSProxy.Addr(), "--nats-user=pruner", "--nats-password=pw")...)
	fixture.ExpectKept(t, w, fixture.EventIDs(6, 7)...)
}

func TestPruneWithoutStateTrustsOnlyAnUnchangedSlot(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{Stream: harness.LimitMessages(1)})
	_, as := fixture.LeastRole(t, s.World)
	s.DeliverUnrecorded(5, as)
	s.Expect(0, fixture.Reply{"rows": 5, "rule": "slot"}, s.PruneAll(as)...)
	fixture.ExpectKept(t, s.World)

	s.WriteUnpublished(2)
	s.DeliverUnrecorded(2)
	s.PruneKeeps(6, 7, as)
}

// Without relay_state, only the last message of relay shows that the slot was recreated past an event. In a shared stream,
// another publisher's message follows it.
func TestPruneWithoutStateSeesARecreatedSlotInASharedStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	from := func(slot, system string) nats.Header {
		return nats.Header{outbox.HeaderMsgID: {"later"}, outbox.HeaderPosition: {slot + "@" + system + " 0/1 0"}}
	}
	for name, header := range map[string]func(*fixture.Scene) nats.Header{
		"a publisher that is no relay": func(*fixture.Scene) nats.Header { return nil },
		"the relay of another cluster, whose slot has the same name": func(s *fixture.Scene) nats.Header {
			return from(s.Slot, "1")
		},
		"a repair of this slot": func(s *fixture.Scene) nats.Header {
			return from(s.Slot+outbox.RepairSuffix, s.Text(`SELECT system_identifier FROM pg_control_system()`))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			foreign := sandbox.Name(t) + ".foreign"
			s := fixture.NewScene(t, harness.Config{Stream: func(c *jetstream.StreamConfig) {
				c.MaxMsgs = 2
				c.Subjects = append(c.Subjects, foreign)
			}})
			_, as := fixture.LeastRole(t, s.World)
			s.CreatedAt = "'" + s.Text("now()") + "'"
			s.DeliverUnrecorded(5, as)
			s.LoseSlot(1)
			s.CreateSlotBySQL()
			_, err := s.JS.PublishMsg(t.Context(), &nats.Msg{Subject: foreign, Header: header(s)})
			s.Must(err)
			s.PruneKeeps(6, 6, as)
		})
	}
}

func TestPruneWorksBesideADefaultPartition(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.PartitionedScene(t)
	s.Write(2)
	s.CreatedAt = "now() - interval '10 d'"
	s.Deliver(2)
	s.WriteUnpublished(1)
	s.Expect(0, nil, s.PruneAll()...)
	fixture.ExpectKept(t, s.World, fixture.EventID(5))
	s.Deliver(1) // needs the DEFAULT partition
}

func TestPruneLeavesAPartitionThatTheOperatorDetached(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.PartitionedScene(t)
	s.Deliver(1)
	s.WriteUnpublished(1)
	s.PruneKeeps(2, 2)
	s.Exec(`ALTER TABLE outbox DETACH PARTITION old_month; ALTER TABLE old_month RENAME TO archive`)
	s.Expect(0, fixture.Reply{"rows": 0, "partitions": []string{}}, "outbox", "prune", "--older-than=8760h")
	if s.Text(`SELECT count(*) FROM archive WHERE id = $1`, fixture.EventID(2)) != "1" {
		t.Error("the archive has lost its row")
	}
}
