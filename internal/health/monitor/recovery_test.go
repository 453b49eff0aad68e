package monitor

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/stream"
)

// changing is a relay whose status a test replaces.
type changing struct{ atomic.Pointer[pump.Status] }

func (c *changing) Status() pump.Status { return *c.Load() }
func (c *changing) Turned() time.Time   { return time.Now() }

type steadyViewer struct{}

func (steadyViewer) Look(context.Context, int) (stream.View, error) {
	return stream.View{State: goodStream(time.Now())}, nil
}
func (steadyViewer) Close() {}

func TestPageAfterAnOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var relay changing
		var up atomic.Bool
		relay.Store(&pump.Status{State: pump.StateStandby, NoBroker: true, WaitingFor: "connection refused", WaitingSince: time.Now()})
		m := New(Facts{Subject: "outbox.{topic}"}, slog.New(slog.DiscardHandler))
		defer m.Watch(t.Context(), &relay, func(context.Context) (Viewer, error) {
			if !up.Load() {
				return nil, &finding.Error{Err: errors.New("no route"), Fix: "start the server"}
			}
			return steadyViewer{}, nil
		})()
		handler := m.Handler()
		page := func() string {
			<-time.After(answerFor)
			return ask(t, handler, "/").Body.String()
		}
		m.Log.Warn("this relay could not publish", "code", finding.StandbyNotReady, "fix", "start the server")
		during := page()
		if !strings.Contains(during, "waits for NATS") || !strings.Contains(during, "no route") || strings.Contains(during, ">resolved<") {
			t.Errorf("during the outage:\n%s", during)
		}

		up.Store(true)
		<-time.After(time.Millisecond)
		relay.Store(&pump.Status{State: pump.StatePublishing, Since: time.Now(), RecoveredAt: time.Now(), CaughtUp: true})
		after := page()
		for text, wanted := range map[string]bool{
			"Delivering. Nothing is pending.": true, ">resolved<": true, "3 replicas": true,
			"The stream is unavailable": false, "no route": false, "start the server": false,
		} {
			if strings.Contains(after, text) != wanted {
				t.Errorf("after the outage, the page has %q: %t", text, !wanted)
			}
		}
	})
}

func TestHeadlineAgreesWithTheFaults(t *testing.T) {
	t.Parallel()
	now := time.Now()
	gap := finding.List{{Level: finding.Warn, Code: finding.SlotGap, Text: "the slot has a gap", Fix: "relay repair"}}
	for want, s := range map[string]scene{
		"Delivering, but the stream cannot be inspected.": {status: leadingStatus, streamErr: errors.New("refused")},
		"Delivering, but a check fails.":                  {status: leadingStatus, stream: stream.State{Name: "OUTBOX", Sealed: true}},
		"Standing by, but events may be missing.": {stream: goodStream(now), status: func(time.Time) pump.Status {
			return pump.Status{State: pump.StateStandby, Findings: gap}
		}},
	} {
		s.past = func(time.Duration, *pump.Status) {}
		if page := ask(t, s.page(t, now), "/").Body.String(); !strings.Contains(page, `<h1 role="status">`+want) {
			t.Errorf("want %q:\n%s", want, page)
		}
	}
}

func TestOnlyALaterObservationResolvesAFailure(t *testing.T) {
	t.Parallel()
	logged := time.Now()
	before, after := logged.Add(-time.Second), logged.Add(time.Second)
	audit := func(at time.Time, missing uint64) (s overview) {
		s.Audit = &diagnosis.Summary{ComparedAt: at, Missing: missing}
		return s
	}
	relay := func(s pump.Status) overview { return overview{status: s} }
	stillGap := relay(pump.Status{SlotAt: after})
	stillGap.Catalog = finding.List{{Code: finding.SlotGap}}
	for name, test := range map[string]struct {
		overview overview
		code     finding.Code
		resolved bool
	}{
		"repaired":            {audit(after, 0), finding.EventsMissing, true},
		"not repaired":        {audit(after, 3), finding.EventsMissing, false},
		"not compared since":  {audit(before, 0), finding.EventsMissing, false},
		"no audit":            {overview{}, finding.StreamRegressed, false},
		"gap closed":          {relay(pump.Status{SlotAt: after}), finding.SlotGap, true},
		"gap open":            {stillGap, finding.SlotGap, false},
		"gap not recorded":    {relay(pump.Status{SlotAt: after, UnrecordedGap: "why"}), finding.SlotGap, false},
		"not inspected since": {relay(pump.Status{SlotAt: before}), finding.SlotGap, false},
		"resumed":             {relay(pump.Status{RecoveredAt: after}), finding.Timeout, true},
		"paused again":        {relay(pump.Status{RecoveredAt: after, WaitingFor: "NATS"}), finding.Timeout, false},
		"order stays broken":  {relay(pump.Status{RecoveredAt: after, SlotAt: after}), finding.OrderBroken, false},
	} {
		if got := test.overview.resolves(test.code, logged); got != test.resolved {
			t.Errorf("%s: resolved = %t", name, got)
		}
	}
}

func TestPageCompletesItsCommands(t *testing.T) {
	t.Parallel()
	m := New(Facts{Complete: func(fix string) string { return fix + " --slot s" }}, slog.New(slog.DiscardHandler))
	defer m.Watch(t.Context(), &told{turned: time.Now()}, nil)()
	m.Log.Error("events are missing", "code", finding.EventsMissing, "fix", "relay repair")
	if page := ask(t, m.Handler(), "/").Body.String(); !strings.Contains(page, ">relay repair --slot s</code>") {
		t.Error(page)
	}
}

// A relay that has given up the slot has no audit, so it no longer has the evidence that has resolved a failure.
func TestResolvedFailureStaysResolvedUntilItRecurs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var audit atomic.Pointer[diagnosis.Summary]
		m := New(Facts{}, slog.New(slog.DiscardHandler))
		m.Audit = audit.Load
		defer m.Watch(t.Context(), &told{status: leadingStatus(time.Now()), turned: time.Now()}, nil)()
		logMissing := func() { m.Log.Error("events are missing", "code", finding.EventsMissing, "fix", "relay repair") }
		expect := func(when string, want bool) {
			t.Helper()
			onPage := strings.Contains(ask(t, m.Handler(), "/").Body.String(), ">resolved<")
			inStatus := m.self(time.Now()).LastError.Resolved
			if onPage != want || inStatus != want {
				t.Errorf("%s: resolved on the page: %t, in /status: %t", when, onPage, inStatus)
			}
		}
		logMissing()
		expect("before the repair", false)

		// Nobody looks at the relay between the repair and the outage.
		audit.Store(&diagnosis.Summary{ComparedAt: time.Now().Add(time.Millisecond)})
		<-time.After(2 * sampleEvery)
		audit.Store(nil)
		expect("in an outage after the repair", true)

		logMissing()
		expect("after the next loss", false)
	})
}

// A relay logs a finding about the catalog only once, however often the fault comes back.
func TestFailureThatIsFoundAgainIsNotResolved(t *testing.T) {
	t.Parallel()
	var logged failures
	logged.watch(slog.New(slog.DiscardHandler)).Warn("a table is not published", "code", finding.TableNotPublished)
	inspected := overview{status: pump.Status{SlotAt: time.Now().Add(time.Second)}}
	foundAgain := inspected
	foundAgain.Catalog = finding.List{{Level: finding.Fail, Code: finding.TableNotPublished}}
	for i, step := range []struct {
		seen     overview
		resolved bool
	}{{inspected, true}, {overview{}, true}, {foundAgain, false}, {overview{}, false}, {inspected, true}} {
		logged.markResolved(step.seen)
		if got := logged.list()[0].Resolved; got != step.resolved {
			t.Errorf("step %d: resolved = %t", i, got)
		}
	}
}
