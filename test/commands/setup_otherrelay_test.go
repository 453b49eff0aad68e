package commands

import (
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

// Two services follow the guide on two PostgreSQL servers, so their slots and their streams have the same names.
func TestSetupWarnsOfTheStreamOfAnotherCluster(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	first := newWorld(t)
	first.deliver("first")
	server, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{Fresh: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Close() })
	second := newBareWorld(t, server.URL("postgres"), sandbox.JetStream(t).URL())
	own := " --stream " + second.stream + " --subject " + second.slot + ".{topic}"
	second.env = append(first.without("DATABASE_URL"), "DATABASE_URL="+second.database)

	shows(t, second.must("setup"), "code=stream_foreign_messages", "run the same command with --change-setup")
	second.env = second.without("RELAY_STREAM", "RELAY_SUBJECT")
	omits(t, second.must("setup --change-setup"+own), "stream_foreign_messages")
	second.deliver("second")
	second.must("verify")
	omits(t, first.must("tail --no-follow"), ".second")
}

func TestSetupWarnsOnlyOfAnotherRelaysEvents(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	first := newWorld(t)
	first.deliver("first")
	second := newBareWorld(t, sandbox.Database(t), sandbox.JetStream(t).URL())
	same := " --stream " + first.stream + " --subject " + first.slot + ".{topic}"
	const remark = "wrote its newest message"
	creating := second.must("setup" + same)
	shows(t, creating, "code=stream_foreign_messages", remark)
	again := second.must("setup" + same) // it creates no slot
	shows(t, again, remark)
	omits(t, again, "stream_foreign_messages")

	// The stream's events are those of the slot that is created again.
	omits(t, first.must("setup"), "stream_foreign_messages")
	first.must("slot drop --force --drop-publication")
	omits(t, first.must("setup"), "stream_foreign_messages")
}

// Under a subject fence, relays with prefixes of their own share a stream without disturbing each other.
func TestSetupAcceptsASharedStreamInSilence(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	first := newWorld(t)
	first.deliver("first")
	shared, err := first.js().Stream(t.Context(), first.stream)
	if err != nil {
		t.Fatal(err)
	}
	for fence, warns := range map[string]bool{"subject": false, "stream": true} {
		second := newBareWorld(t, sandbox.Database(t), sandbox.JetStream(t).URL())
		config := shared.CachedInfo().Config
		config.Subjects = []string{first.slot + ".>", second.slot + ".>"}
		if _, err := first.js().UpdateStream(t.Context(), config); err != nil {
			t.Fatal(err)
		}
		got := second.must("setup --stream " + first.stream + " --fence " + fence)
		if strings.Contains(got.stderr, "stream_foreign_messages") != warns {
			t.Errorf("--fence %s: %+v", fence, got)
		}
	}
}
