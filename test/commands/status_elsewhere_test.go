package commands

import (
	"encoding/json"
	"testing"

	"github.com/relay/relay/internal/health/checkup"
	"github.com/relay/relay/internal/sandbox"
)

func TestStatusShowsNothingOfAnotherDatabasesSlot(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	first := newWorld(t)
	_, address := first.startRelay()
	first.insert(3)
	for _, flags := range []string{"", " --publication payments"} {
		second := newBareWorld(t, sandbox.Database(t), sandbox.JetStream(t).URL())
		forgotten := append(first.without("DATABASE_URL"), "DATABASE_URL="+second.database)
		status := "status --relay " + address
		figures := []string{"pending ", "WAL held", "leading", first.stream}

		fresh := relay(t, forgotten, status)
		shows(t, fresh, "belongs to database", "relay setup --slot")
		omits(t, fresh, figures[:3]...)

		second.must("setup" + flags)
		got := relay(t, forgotten, status)
		shows(t, got, "belongs to database", "give the right name: --slot "+second.slot)
		omits(t, got, append(figures, "relay setup")...)

		got = relay(t, forgotten, status+" --json")
		var r checkup.StatusReport
		if err := json.Unmarshal([]byte(got.stdout), &r); err != nil {
			t.Fatal(err)
		}
		ofSlot := r.Slot != nil || r.Leader != nil || r.Lag.Bytes != nil || r.Pending.Events != nil
		if got.code != exitVerdict || ofSlot || r.Stream != nil {
			t.Errorf("%+v", got)
		}
	}
}

func TestDoctorShowsNothingOfTheStreamOfAnotherDatabasesSlot(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	first := newWorld(t)
	first.deliver("first")
	got := relay(t, append(first.without("DATABASE_URL"), "DATABASE_URL="+sandbox.Database(t)), "doctor")
	shows(t, got, "belongs to database", "not checked: its newest event is from")
	omits(t, got, "account_storage", "takes_messages", "replicas", "writers")
	if got.code != exitVerdict {
		t.Errorf("%+v", got)
	}
}
