package deploy

import (
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

//nolint:gochecknoglobals // flags
var (
	oneSeed  = flag.Uint64("seed", 0, "TestNoEventIsLateInSilence plays only this seed")
	freshFor = flag.Duration("duration", 0, "TestNoEventIsLateInSilence plays fresh seeds for so long")
)

// roundsAtOnce is how many rounds are played side by side. A round mostly waits.
const roundsAtOnce = 5

// Real relays and services meet a fault that nobody corrects, and the shipped rules are evaluated on the real scrapes.
// An event that is overdue by PostgreSQL's record must have an alert, and a healthy service must have none.
func TestNoEventIsLateInSilence(t *testing.T) {
	if testing.Short() {
		t.Skip("a round takes a minute and a half")
	}
	chaos := filepath.Join(t.TempDir(), "chaos")
	if output, err := exec.CommandContext(t.Context(), "go", "-C", "..", "build", "-o", chaos, "./test/chaos").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	var rounds sync.WaitGroup
	defer rounds.Wait()
	if *oneSeed != 0 {
		play(t, chaos, scripted{seed: *oneSeed})
		return
	}
	if *freshFor == 0 {
		for _, s := range scriptedRounds() {
			rounds.Go(func() { play(t, chaos, s) })
		}
		return
	}
	end := time.Now().Add(*freshFor)
	for range roundsAtOnce {
		rounds.Go(func() {
			for time.Now().Before(end) {
				play(t, chaos, scripted{seed: rand.Uint64()}) //nolint:gosec // any will do
			}
		})
	}
}

// scripted is a seed, and what its round must show besides passing.
type scripted struct {
	seed   uint64
	needs  string // without this rule, an event is late in silence
	unseen string // the blind spot that excuses its events
	calm   bool   // it has no fault, but an election and deployments
}

func scriptedRounds() []scripted {
	return []scripted{
		{seed: 40, needs: "RelayConsumerLate"},     // a hang among other orders
		{seed: 370, needs: "InboxHeldEvents"},      // a held event of a stopped service
		{seed: 31, needs: "RelayConsumersUnknown"}, // a hang behind a refused list
		{seed: 88, unseen: consumerIsGone},         // a deleted consumer
		{seed: 7, calm: true},
	}
}

// play has chaos record a round, and judges the record.
func play(t *testing.T, chaos string, s scripted) {
	t.Helper()
	t.Run(fmt.Sprint("seed ", s.seed), func(t *testing.T) {
		r := record(t, chaos, s.seed)
		alerts := r.alerts(t)
		silences, excuses := r.silences(alerts)
		t.Logf("%+v: %s; excused: %q", r.Fault, firstMinutes(alerts), excuses)
		for _, fault := range append(silences, r.falseAlarms(alerts)...) {
			t.Error(fault)
		}
		if s.needs != "" {
			if silences, _ := r.silences(without(alerts, s.needs)); len(silences) == 0 {
				t.Errorf("the round passes without %s", s.needs)
			}
		}
		if s.calm && !r.healthy() {
			t.Error("the seed draws a fault")
		}
		if s.unseen != "" && excuses != s.unseen {
			t.Errorf("the round is excused by %q, want %q", excuses, s.unseen)
		}
	})
}

func record(t *testing.T, chaos string, seed uint64) (r round) {
	t.Helper()
	folder := keptAfterFailure(t)
	file := filepath.Join(folder, "record.json")
	command := exec.CommandContext(t.Context(), chaos,
		"--consumers", "--lasting", file, "--logs", folder, "--seed", strconv.FormatUint(seed, 10))
	command.Dir = ".."
	if output, err := command.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(text, &r); err != nil {
		t.Fatal(err)
	}
	if len(r.Events) == 0 || r.lastMinute() <= promisedMinutes {
		t.Fatalf("the record proves nothing: %d events, %d minutes", len(r.Events), r.lastMinute())
	}
	return r
}

// keptAfterFailure returns a temporary folder that is removed only if the test passes.
func keptAfterFailure(t *testing.T) string {
	t.Helper()
	folder, err := os.MkdirTemp("", "relay-silence-") //nolint:usetesting // t.TempDir is always removed
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log("the record and the log are in", folder)
			return
		}
		if err := os.RemoveAll(folder); err != nil {
			t.Error(err)
		}
	})
	return folder
}

// The judge excuses only what the manual admits.
func TestReferenceListsTheExcuses(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../docs/reference/alerts.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, excuse := range []string{consumerIsGone, filterMisses, deliveriesUsedUp, startsWithoutHistory} {
		if !strings.Contains(string(page), "\n| "+excuse) {
			t.Errorf("no row of the reference begins with %q", excuse)
		}
	}
}
