package test

import (
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/harness"
)

func TestPruneDeletesRowsThatOutliveTheirMessages(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	eachForgetfulStream(t, func(s *scene) {
		s.writeUnpublished(2)
		s.expect(0, reply{"rows": 5, "rows_missing": 2}, s.pruneAll()...)
		expectKept(s.t, s.World, eventIDs(6, 7)...)
	})
}

func TestPruneWorksForAUserThatCannotReadTheStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	_, w := startNATSWithUsers(t, &server.User{Username: "pruner", Password: "pw", Permissions: &server.Permissions{
		Publish: &server.SubjectPermission{Allow: []string{"$JS.API.STREAM.INFO.*"}},
	}})
	s := sceneOf(t, w)
	s.deliver(5)
	s.writeUnpublished(2)
	s.expect(0, reply{"rows": 5}, s.pruneAll("--nats-url=nats://"+w.NATSProxy.Addr(), "--nats-user=pruner", "--nats-password=pw")...)
	expectKept(t, w, eventIDs(6, 7)...)
}

func TestPruneWithoutStateTrustsOnlyAnUnchangedSlot(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{Stream: limitMessages(1)})
	_, as := leastRole(t, s.World)
	s.deliverUnrecorded(5, as)
	s.expect(0, reply{"rows": 5, "rule": "slot"}, s.pruneAll(as)...)
	expectKept(t, s.World)

	s.writeUnpublished(2)
	s.deliverUnrecorded(2)
	s.pruneKeeps(6, 7, as)
}

// Without relay_state, only the last message of relay shows that the slot was recreated past an event. In a shared stream,
// another publisher's message follows it.
func TestPruneWithoutStateSeesARecreatedSlotInASharedStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	from := func(slot, system string) nats.Header {
		return nats.Header{outbox.HeaderMsgID: {"later"}, outbox.HeaderPosition: {slot + "@" + system + " 0/1 0"}}
	}
	for name, header := range map[string]func(*scene) nats.Header{
		"a publisher that is no relay": func(*scene) nats.Header { return nil },
		"the relay of another cluster, whose slot has the same name": func(s *scene) nats.Header {
			return from(s.Slot, "1")
		},
		"a repair of this slot": func(s *scene) nats.Header {
			return from(s.Slot+outbox.RepairSuffix, s.text(`SELECT system_identifier FROM pg_control_system()`))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			foreign := sandbox.Name(t) + ".foreign"
			s := newScene(t, harness.Config{Stream: func(c *jetstream.StreamConfig) {
				c.MaxMsgs = 2
				c.Subjects = append(c.Subjects, foreign)
			}})
			_, as := leastRole(t, s.World)
			s.createdAt = "'" + s.text("now()") + "'"
			s.deliverUnrecorded(5, as)
			s.loseSlot(1)
			s.createSlotBySQL()
			_, err := s.JS.PublishMsg(t.Context(), &nats.Msg{Subject: foreign, Header: header(s)})
			s.must(err)
			s.pruneKeeps(6, 6, as)
		})
	}
}

func TestPruneWorksBesideADefaultPartition(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := partitionedScene(t)
	s.write(2)
	s.createdAt = "now() - interval '10 d'"
	s.deliver(2)
	s.writeUnpublished(1)
	s.expect(0, nil, s.pruneAll()...)
	expectKept(t, s.World, eventID(5))
	s.deliver(1) // needs the DEFAULT partition
}

func TestPruneLeavesAPartitionThatTheOperatorDetached(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := partitionedScene(t)
	s.deliver(1)
	s.writeUnpublished(1)
	s.pruneKeeps(2, 2)
	s.Exec(`ALTER TABLE outbox DETACH PARTITION old_month; ALTER TABLE old_month RENAME TO archive`)
	s.expect(0, reply{"rows": 0, "partitions": []string{}}, "outbox", "prune", "--older-than=8760h")
	if s.text(`SELECT count(*) FROM archive WHERE id = $1`, eventID(2)) != "1" {
		t.Error("the archive has lost its row")
	}
}
