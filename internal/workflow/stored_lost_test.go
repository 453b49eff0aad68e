package workflow_test

import (
	"strings"
	"testing"

	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/sandbox"
)

func TestUnreadableSetupIsCompared(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newApp(t, " --header Shop=a")
	s.publish("", seedID, 1)
	role := s.login("REPLICATION")
	s.Exec("GRANT SELECT ON outbox TO " + role)
	s.Exec(writeEvent)
	s.do("run"+s.mapping, 2, "cannot be read, and these settings do not reproduce")
	s.do("setup"+s.mapping, 1, "cannot be read, and these settings do not reproduce")
	s.ExpectIDs([]string{seedID})
	log := s.publish(s.mapping+" --header Shop=a", s.newID(), 3).String()
	if strings.Count(log, "code=setup_lost") != 1 || !strings.Contains(log, "publishes column payload as the payload") {
		t.Errorf("want one warning that names the column: %s", log)
	}
	for _, m := range s.Messages() {
		if m.Header["Relay-Id"] == nil || m.Header["Shop"] == nil {
			t.Errorf("%+v", m)
		}
	}
	s.Exec(state.GrantSQL(role))
	lacks(t, s.publish("", s.newID(), 4).String(), "setup_lost")
}

func TestRepairAfterACleanUpStoresTheSetup(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newApp(t, " --header Shop=a")
	s.publish("", seedID, 1)
	s.do("slot drop --force --drop-publication", 0, "")
	s.Exec(writeEvent)
	s.do("setup"+s.mapping+" --header Shop=a", 1, "try: relay repair")
	s.do("repair --yes"+s.mapping+" --header Shop=a", 0, "1 event was sent")
	lacks(t, s.publish("", s.newID(), 3).String(), "level=WARN")
	for _, m := range s.Messages() {
		if m.Header["Relay-Id"] == nil || m.Header["Shop"] == nil {
			t.Errorf("%+v", m)
		}
	}

	// A repair does not hide a real loss.
	s.Exec("DELETE FROM relay_state.slots WHERE section = 'setup'")
	s.loseSlot()
	s.do("repair --yes"+s.mapping+" --header Shop=a", 0, "")
	s.start("run" + s.mapping + " --header Shop=a").await("code=setup_lost")
}
