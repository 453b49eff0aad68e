package commands

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/health/checkup"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/text/human"
)

// status asks for the status, which has an answer whatever the exit code.
func (w *world) status(args string) (checkup.StatusReport, result) {
	w.t.Helper()
	got := relay(w.t, w.env, "status --json "+args)
	var report checkup.StatusReport
	if err := json.Unmarshal([]byte(got.stdout), &report); err != nil {
		w.t.Fatalf("status %s: %v: %+v", args, err, got)
	}
	if strings.Contains(got.stdout+got.stderr, "panic") || report.Lag.Bytes != nil && *report.Lag.Bytes < 0 {
		w.t.Errorf("status %s: %+v", args, got)
	}
	return report, got
}

// messages returns the number of messages in the stream, 0 if NATS has not answered in time.
func messages(r checkup.StatusReport) uint64 {
	if r.Stream == nil {
		return 0
	}
	return r.Stream.Messages
}

// catchUp makes status wait for a leader that it cannot ask. Otherwise three seconds without progress are a finding.
const catchUp = "--max-lag-seconds=120"

func has(r checkup.StatusReport, code finding.Code) bool {
	return slices.ContainsFunc(r.Reasons, func(x finding.Finding) bool { return x.Code == code })
}

func (w *world) js() jetstream.JetStream {
	w.t.Helper()
	nc, err := nats.Connect(sandbox.JetStream(w.t).URL(), nats.Timeout(sandbox.Patience))
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(nc.Close)
	js, err := jetstream.New(nc)
	if err != nil {
		w.t.Fatal(err)
	}
	return js
}

// While nobody leads, a relay that runs is asked why it does not.
func TestStatusAsksAStandby(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	_, address := w.startRelay("--nats-url=nats://127.0.0.1:1")
	sandbox.WaitFor(t, 20*time.Second, "status has the standby's reason", func() (bool, error) {
		r, got := w.status("--relay " + address)
		return has(r, finding.NoLeader) && has(r, finding.StandbyNotReady) &&
			strings.Contains(got.stdout, "connection refused"), errors.New(got.stdout)
	})
	if got := relay(t, w.env, "status --relay "+address); !strings.Contains(got.stdout, "could not lead: ") ||
		!strings.Contains(got.stdout, "start the server, or check --nats-url") {
		t.Errorf("%+v", got)
	}
}

// The leader's own figures are taken where it can be asked, and no other relay's.
func TestStatusAsksTheLeader(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w, other := newWorld(t), newWorld(t)
	b, address := w.startRelay()
	_, elsewhere := other.startRelay()
	b.waitFor(t, b.log, "to=publishing") // until then status would compete for the slot
	var r checkup.StatusReport
	var got result
	sandbox.WaitFor(t, 20*time.Second, "the leader publishes", func() (bool, error) {
		r, got = w.status("--max-lag-seconds 5 --relay " + address)
		caughtUp := r.Lag.Seconds != nil && *r.Lag.Seconds == 0 // also with the WAL of other tests
		return r.Leader != nil && r.Leader.URL != nil && *r.Leader.State == "publishing" && caughtUp, errors.New(got.stdout)
	})
	if got.code != exitOK || *r.Leader.URL != address || *r.Pending.Events != 0 || r.LastFailure != nil {
		t.Errorf("%+v", got)
	}
	if text := relay(t, w.env, "status --relay "+address); !strings.Contains(text.stdout, ", publishing  (walsender ") {
		t.Errorf("%+v", text)
	}
	bystander := httptest.NewServer(http.NotFoundHandler())
	defer bystander.Close()
	closed, err := sandbox.FreeAddr(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		address string
		code    finding.Code
	}{
		{elsewhere, finding.RelayNotLeader}, {"http://" + closed, finding.RelayUnreachable}, {bystander.URL, finding.RelayUnreachable},
	} {
		r, got := w.status(catchUp + " --relay " + test.address)
		if got.code != exitOK || !has(r, test.code) || r.Leader == nil || r.Leader.URL != nil || r.LastFailure != nil {
			t.Errorf("%s: want %s: %+v", test.address, test.code, got)
		}
	}
	for _, wrong := range []string{"ftp://x", "http://", "http://u:hunter2@[::"} {
		if got := relay(t, w.env, "status --relay "+wrong); got.code != exitUsage || !strings.Contains(got.stderr, "--relay") ||
			strings.Contains(got.stderr, "hunter2") {
			t.Errorf("%s: %+v", wrong, got)
		}
	}
}

// A leader that cannot store events reports what is pending, since when, and what failed.
func TestStatusOfAStalledLeader(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	b, address := w.startRelay("--drain-timeout=100ms")
	w.insert(1)
	b.waitFor(t, b.log, "to=publishing")
	sandbox.WaitFor(t, 20*time.Second, "the first event is stored", func() (bool, error) {
		r, got := w.status("--relay " + address)
		return messages(r) == 1, errors.New(got.stdout)
	})
	w.limitStream(1)
	w.insert(3)
	var r checkup.StatusReport
	var got result
	sandbox.WaitFor(t, 30*time.Second, "the leader is not ready", func() (bool, error) {
		if code, text := probe(t, address+"/readyz"); code == http.StatusOK { // far cheaper than a status
			return false, errors.New(text)
		}
		r, got = w.status("--max-lag-seconds 1 --relay " + address)
		return has(r, finding.LeaderNotReady), errors.New(got.stdout)
	})
	if got.code != exitVerdict || r.Verdict != checkup.VerdictBroken || !has(r, finding.LagSecondsExceeded) ||
		!has(r, "stream_full") || r.Leader.WaitingFor == nil || r.Leader.WaitingSince == nil ||
		*r.Pending.Events != 3 || *r.Pending.Source != checkup.PendingLeader || *r.Pending.OldestAgeSeconds < 1 || *r.Lag.Seconds < 1 ||
		r.LastFailure == nil || human.ValueOr(r.LastFailure.Code, "") != "refused" {
		t.Errorf("%s", got.stdout)
	}
	text := relay(t, w.env, "status --relay "+address)
	for _, want := range []string{"BROKEN", "3 events", "last failure", "FAIL", "the leader is not ready"} {
		if !strings.Contains(text.stdout, want) {
			t.Errorf("%q is missing in\n%s", want, text.stdout)
		}
	}
	if strings.Contains(text.stdout, "relay status") {
		t.Errorf("it names itself as what helps:\n%s", text.stdout)
	}
}

// The checklist gives each host its own relay's address, which on one host is that of the standby.
func TestStatusAtAStandbysAddress(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	leader, _ := w.startRelay()
	leader.waitFor(t, leader.log, "to=publishing")
	_, address := w.startRelay()
	sandbox.WaitFor(t, 20*time.Second, "the standby knows the leader", func() (bool, error) {
		self := fetch(t, address+"/status")
		return strings.Contains(self, `"pid"`) && regexp.MustCompile(`"ready": ?true`).MatchString(self), errors.New(self)
	})
	r, got := w.status(catchUp + " --relay " + address)
	aboutLeader := r.Reasons.From(finding.Warn).Has("leader")
	if got.code != exitOK || aboutLeader || r.Leader == nil || r.Leader.URL != nil {
		t.Errorf("%+v", got)
	}
}
