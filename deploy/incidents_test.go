package deploy

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// phase is a part of a story of test/incidents, whose type of this name explains the fields.
type phase struct {
	Name    string
	Minutes int
	Alerts  []string
	At      time.Time
	Scrapes map[string]string
}

// rolledBack is the only alert of the relays that a story names.
const rolledBack = "RelayEventsRolledBack"

// A real watcher meets each cause of a lost effect, and the fault of each warning. The shipped rules are evaluated on
// its scrapes, and must raise just the alerts that the story names.
func TestIncidents(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("it starts servers")
	}
	var expected []string
	for name, story := range recordStories(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			judgeStory(t, story)
			checkRelayRulesIgnoreWatcher(t, story)
		})
		for _, p := range story {
			expected = append(expected, p.Alerts...)
		}
	}
	for _, rule := range append(load(t, watchRulesFile), ruleOf(t, rolledBack)) {
		if !slices.Contains(expected, rule.Alert) {
			t.Errorf("%s meets no real fault", rule.Alert)
		}
	}
}

// recordStories runs the tests of test/incidents, and returns the story of each.
func recordStories(t *testing.T) map[string][]phase {
	t.Helper()
	folder := t.TempDir()
	command := exec.CommandContext(t.Context(), "go", "-C", "..", "test", "-vet=off", "./test/incidents", "-run", ".", "-stories", folder)
	if output, err := command.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, output) // the tests that have passed still have their stories
	}
	files, err := os.ReadDir(folder)
	if err != nil {
		t.Fatal(err)
	}
	stories := map[string][]phase{}
	for _, file := range files {
		text, err := os.ReadFile(filepath.Join(folder, file.Name()))
		if err != nil {
			t.Fatal(err)
		}
		var story []phase
		if err := json.Unmarshal(text, &story); err != nil {
			t.Fatal(err)
		}
		stories[file.Name()] = story
	}
	return stories
}

// judgeStory demands a phase's alerts, and no others, in its last minute. In its earlier minutes, only an alert that
// begins or ends with the phase may go either way. A healthy twin must change none of those alerts.
func judgeStory(t *testing.T, story []phase) {
	t.Helper()
	r := stretch(t, story)
	series := r.series(t)
	ask := prometheus(t, series)
	for _, rule := range append(load(t, watchRulesFile, inboxRulesFile), ruleOf(t, rolledBack)) {
		fired := firing(t, rule, ask, 0, r.lastMinute())
		if len(fired) > 0 {
			checkBesideTwins(t, rule, series, r.lastMinute())
		}
		first := 0
		wantedBefore := false
		for _, p := range story {
			wanted := slices.Contains(p.Alerts, rule.Alert)
			for minute := range p.Minutes {
				changing := wanted != wantedBefore && minute < p.Minutes-1
				if fires := len(fired[first+minute]) > 0; fires != wanted && !changing {
					t.Errorf("in minute %d of %q, %s fires: %t, want %t", minute, p.Name, rule.Alert, fires, wanted)
					break
				}
			}
			first += p.Minutes
			wantedBefore = wanted
		}
	}
}

// checkRelayRulesIgnoreWatcher fails if a rule of relay selects one of the watcher's series, or the series "up" of its job.
func checkRelayRulesIgnoreWatcher(t *testing.T, story []phase) {
	t.Helper()
	names := map[string]bool{"up": true}
	for _, p := range story {
		for _, sample := range sampleLine.FindAllStringSubmatch(p.Scrapes["watcher"], -1) {
			names[sample[1]] = true
		}
	}
	for _, rule := range load(t, rulesFile) {
		for _, word := range regexp.MustCompile(`\w+`).FindAllString(rule.Expr, -1) {
			if names[word] {
				t.Errorf("%s reads %s, which a watcher's job has, too", rule.Alert, word)
			}
		}
	}
}

// sampleLine matches the name, the labels and the value of a series in a scrape.
var sampleLine = regexp.MustCompile(`(?m)^(\w+)(?:\{(.*)\})? (\S+)$`)

// stretch repeats the scrapes of each phase for its minutes.
func stretch(t *testing.T, story []phase) (r round) {
	t.Helper()
	for _, p := range story {
		values := p.values(t)
		for range 2 * p.Minutes {
			scrape := map[string]string{}
			for name, value := range values {
				if strings.Contains(name, "_timestamp_seconds{") { // it keeps the age that it had in the real scrape
					age := float64(p.At.Unix()) - value
					value = float64(30*len(r.Scrapes)) - age
				}
				scrape[name] = strconv.FormatFloat(value, 'f', -1, 64)
			}
			r.Scrapes = append(r.Scrapes, scrape)
		}
	}
	return r
}

// values returns the phase's series, with the labels that Prometheus gives a target. Of the relay's many series it takes
// only those about consumers and rollbacks, because a story can last for days.
func (p phase) values(t *testing.T) map[string]float64 {
	t.Helper()
	values := map[string]float64{}
	for job, prefix := range map[string]string{"watcher": "", "relay": "relay_consumer_", "leader": "relay_rollback_"} {
		for _, sample := range sampleLine.FindAllStringSubmatch(p.Scrapes[job], -1) {
			value, err := strconv.ParseFloat(sample[3], 64)
			if err != nil {
				t.Fatal(err)
			}
			if strings.HasPrefix(sample[1], prefix) {
				values[fmt.Sprintf(`%s{job=%q,instance="a",%s}`, sample[1], job, sample[2])] = value
			}
		}
	}
	return values
}
