package incidents

import (
	"encoding/json"
	"flag"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/limits"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/rig"
)

//nolint:gochecknoglobals // a flag
var stories = flag.String("stories", "", "write each test's story into this `folder`")

func TestMain(m *testing.M) { os.Exit(harness.Run(m)) }

const (
	effectsLost      = "InboxEffectsLost"
	effectsUnchecked = "InboxEffectsUnchecked"
	watcherDown      = "InboxWatcherDown"
)

// phase is a part of a story.
type phase struct {
	Name    string
	Minutes int
	Alerts  []string // those that fire at its end

	At      time.Time         // of the scrapes
	Scrapes map[string]string // the body of /metrics, by job; empty if the process is down
}

// lasts adds a phase with the scrape that the test has last waited for.
func (s *shop) lasts(minutes int, name string, alerts ...string) {
	s.story = append(s.story, phase{
		Name: name, Minutes: minutes, Alerts: alerts,
		At:      s.scrapedAt,
		Scrapes: map[string]string{"relay": s.relayScrape, "leader": s.rollbackScrape, "watcher": s.watcherScrape},
	})
}

func (s *shop) writeStory() {
	if *stories == "" || s.t.Failed() {
		return
	}
	text, err := json.Marshal(s.story)
	s.must(err)
	s.must(os.WriteFile(filepath.Join(*stories, s.t.Name()), text, 0o600))
}

// quickRounds are the limits of a watcher that a test need not wait for.
func quickRounds() limits.Set {
	return limits.Set{Connect: sandbox.Patience, WatchPause: 200 * time.Millisecond}
}

// oneRound keeps a watcher at the beginning of its first sweep, as a large stream would.
func oneRound() limits.Set {
	return limits.Set{Connect: sandbox.Patience, WatchPause: time.Hour, WatchSweep: time.Nanosecond}
}

func (s *shop) startWatcher(set limits.Set) {
	command := rig.Relay{Limits: set}.Command("inbox", "watch",
		"--inbox-url", s.inboxURL, "--nats-url", s.natsURL, "--stream", s.StreamName, "--listen", s.watcherAddr)
	process, err := sandbox.StartProcess(s.t.Context(), command)
	s.must(err)
	s.watcher = process
	s.t.Cleanup(func() {
		s.must(process.Close())
		if s.t.Failed() {
			s.t.Logf("the watcher:\n%s", process.Tail())
		}
	})
}

func (s *shop) killWatcher() {
	s.must(s.watcher.Kill())
	s.watcherScrape = ""
}

// awaitScrape returns the first body of /metrics that meets a condition.
func (s *shop) awaitScrape(addr, what string, condition func(body string) bool) (body string) {
	s.t.Helper()
	sandbox.WaitFor(s.t, harness.Limit, what, func() (done bool, err error) {
		_, body, err = rig.Call(s.t.Context(), sandbox.Patience, http.MethodGet, "http://"+addr+"/metrics", "")
		if err != nil {
			return false, err
		}
		if !condition(body) {
			return false, fmt.Errorf("the last scrape has %v", rig.Metrics(body))
		}
		return true, nil
	})
	return body
}

// awaitRollback waits until the relay exports the time of a rollback. Only a story that asks for it has that series,
// because the audit finds a rollback at a time of its own.
func (s *shop) awaitRollback() {
	s.t.Helper()
	s.rollbackScrape = s.awaitScrape(s.relayAddr, "the relay has found the rollback", func(body string) bool {
		return rig.Metrics(body)["relay_rollback_timestamp_seconds"] > 0
	})
	s.scrapedAt = time.Now()
}

// awaitListed waits until the relay lists the service's JetStream consumer, or no longer does.
func (s *shop) awaitListed(listed bool) {
	s.t.Helper()
	s.relayScrape = s.awaitScrape(s.relayAddr, "the relay has listed the consumers", func(body string) bool {
		return strings.Contains(body, `relay_consumer_wait_seconds{consumer="shipping"}`) == listed
	})
}

// gauges has the sum of each of the watcher's gauges.
type gauges = map[string]float64

func (s *shop) awaitWatcher(what string, condition func(gauges) bool) {
	s.t.Helper()
	s.watcherScrape = s.awaitScrape(s.watcherAddr, what, func(body string) bool { return condition(rig.Metrics(body)) })
	s.scrapedAt = time.Now()
}

func (s *shop) awaitAboveZero(gauge string) {
	s.t.Helper()
	s.awaitWatcher(gauge+" is above 0", func(g gauges) bool { return g[gauge] > 0 })
}

// awaitCount waits for a complete check that begins from now on, and has these counts.
func (s *shop) awaitCount(lost, unknown int) {
	s.t.Helper()
	now := float64(time.Now().UnixMilli()) / 1000
	s.awaitWatcher(fmt.Sprintf("the watcher counts %d lost and %d unknown effects", lost, unknown), func(g gauges) bool {
		complete := g["inbox_checked_timestamp_seconds"] > now && g["inbox_unchecked_messages"] == 0
		return complete && g["inbox_lost_effects"] == float64(lost) && g["inbox_unknown_effects"] == float64(unknown)
	})
}

// expectHealth demands one effect for each event, and then the end of all alerts within a minute.
func (s *shop) expectHealth() {
	s.t.Helper()
	sandbox.WaitFor(s.t, harness.Limit, "each event has its effect", func() (bool, error) { return s.lost() == 0, nil })
	s.awaitCount(0, 0)
	s.awaitListed(true)
	s.lasts(1, "all is well")
	s.lasts(20, "all stays well")
}

// expectLoss demands that so many events lack their effect, and that the watcher raises the alert for just as many.
func (s *shop) expectLoss(events int) {
	s.t.Helper()
	if lost := s.lost(); lost != events {
		s.t.Fatalf("the fault has lost %d effects, want %d", lost, events)
	}
	s.awaitCount(events, 0)
	s.lasts(3, "effects are lost", effectsLost)
}
