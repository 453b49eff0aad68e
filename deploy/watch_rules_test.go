package deploy

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

// watched returns a gauge of the service "shipping", as the watcher in one pod shows it.
func watched(gauge, pod, values string) string {
	return fmt.Sprintf(`inbox_%s{job="watcher", instance=%q, stream="OUTBOX", consumer="shipping"} %s`, gauge, pod, values)
}

// narrowedAt returns a series whose values have the time of a minute in place of %d.
func narrowedAt(values string, minute int) string {
	return watched("filter_narrowed_timestamp_seconds", "a", fmt.Sprintf(values, atMinute(minute).Unix()))
}

// counted returns the two counts, which a watcher only shows together.
func counted(pod, lost, unknown string) []string {
	return []string{watched("lost_effects", pod, lost), watched("unknown_effects", pod, unknown)}
}

func lostAlertTests() []alertTest {
	const alert = "InboxEffectsLost"
	dies := counted("a", "0x19 5x20 stale", "0x40 stale")
	return []alertTest{
		{alert, "until the cure", counted("a", "0x19 5x39 0x60", "0x120"), 11, 12, 30},
		{alert, "unknown events", counted("a", "0x120", "0x19 5x39 0x60"), 11, 12, 30},
		{alert, "a count that lasts for a minute", counted("a", "0x19 5x2 0x100", "0x120"), 11, 0, 0},
		{alert, "the watcher dies while the alert is pending", counted("a", "0x19 5 stale _x78 0x20", "0x20 stale _x78 0x20"), 11, 12, 50},
		{alert, "a new pod ends the alert after its sweep", slices.Concat(dies, counted("b", "_x100 0x20", "_x100 0x20")), 11, 49, 50},
		{alert, "a second watcher's 0 hides nothing", slices.Concat(dies, counted("b", "0x120", "0x120")), 11, 12, 21},
		{alert, "the watcher dies without a loss", counted("a", "0x20 stale", "0x20 stale"), 30, 0, 0},
	}
}

func uncheckedAlertTests() []alertTest {
	const alert = "InboxEffectsUnchecked"
	listed := func(durable, values string) string {
		return fmt.Sprintf(`relay_consumer_wait_seconds{job="relay", instance="a", consumer=%q} %s`, durable, values)
	}
	checked := func(values ...string) string {
		return `inbox_checked_timestamp_seconds{job="watcher", consumer="shipping", durable="shipping-0"} ` + strings.Join(values, " ")
	}
	fresh := func(from, to int) string { return fmt.Sprintf("%d+30x%d", atMinute(from).Unix(), 2*(to-from)-1) }
	frozen := fmt.Sprintf("%dx59", atMinute(10).Unix())
	partition := listed("shipping-0", "0x120")
	nans := strings.Repeat(" NaN", 120)
	return []alertTest{
		{alert, "no watcher was ever started", []string{partition, checked("_x40", fresh(20, 60))}, 4, 5, 20},
		{alert, "the watcher dies", []string{partition, checked(fresh(0, 10), "stale _x59", fresh(40, 60))}, 14, 15, 40},
		{alert, "the watcher hangs", []string{partition, checked(fresh(0, 10), frozen, fresh(40, 60))}, 19, 20, 40},
		{alert, "a restart of four minutes", []string{partition, checked(fresh(0, 10), "stale _x7", fresh(14, 60))}, 15, 0, 0},
		{alert, "another partition is checked", []string{partition, listed("shipping-1", "0x39 stale"), checked(fresh(0, 60))}, 4, 5, 20},
		{alert, "the relay cannot list the consumers", []string{listed("", nans)}, 30, 0, 0},
		{alert, "the relay does not know the wait", []string{listed("shipping-0", nans), checked("_x40", fresh(20, 60))}, 4, 5, 20},
	}
}

func downAlertTests() []alertTest {
	const alert = "InboxWatcherDown"
	// target returns a watcher's own gauge, and what Prometheus notes about each scrape of that watcher.
	target := func(pod, gauge, up string) []string {
		labels := fmt.Sprintf(`{job="watcher", instance=%q} `, pod)
		return []string{"inbox_watcher_blind" + labels + gauge, "up" + labels + up}
	}
	removed := target("a", "0x19 stale", "1x19 stale")
	crashed := target("a", "0x19 stale _x59 0x40", "1x19 0x59 1x40")
	running := target("b", "0x120", "1x120")
	return []alertTest{
		{alert, "its process ends", crashed, 14, 15, 41},
		{alert, "its pod is gone, until a new one runs", slices.Concat(removed, target("b", "_x80 0x40", "_x80 1x40")), 14, 15, 40},
		{alert, "one of two watchers of a job ends", slices.Concat(crashed, running), 14, 15, 41},
		{alert, "one of two watchers of a job is retired", slices.Concat(removed, running), 30, 0, 0},
		{alert, "a rollout with a gap of four minutes", slices.Concat(removed, target("b", "_x28 0x92", "_x22 0x5 1x92")), 15, 0, 0},
		{alert, "a new pod fails, and the old one stays", slices.Concat(target("a", "_", "_x20 0x100"), running), 30, 0, 0},
		{alert, "a blind watcher runs", target("a", "1x120", "1x120"), 30, 0, 0},
	}
}

func watchAlertTests() []alertTest {
	const (
		blindInbox  = `inbox_watcher_blind{job="watcher", instance="a"} `
		blindStream = `inbox_watcher_blind{job="watcher", instance="a", stream="OUTBOX"} `
		idle        = `inbox_sweep_idle_seconds{job="watcher", instance="a", stream="OUTBOX"} `
		twoDays     = 48 * 60
	)
	unswept := func(pod, values string) string { return watched("unchecked_messages", pod, values) }
	return slices.Concat(lostAlertTests(), uncheckedAlertTests(), downAlertTests(), []alertTest{
		{"InboxWatcherBlind", "the whole inbox", []string{blindInbox + "0x19 1x39 0x60"}, 14, 15, 30},
		{"InboxWatcherBlind", "one stream", []string{blindInbox + "0x120", blindStream + "0x19 1x39 0x60"}, 14, 15, 30},
		{"InboxWatcherBlind", "a failover of four minutes", []string{blindInbox + "0x19 1x7 0x100"}, 15, 0, 0},
		{"InboxConsumerMissing", "until the service is retired", []string{watched("missing_consumers", "a", "0x19 1x39 stale")}, 14, 15, 30},
		{"InboxConsumerMissing", "a replay", []string{watched("missing_consumers", "a", "0x19 1x7 0x100")}, 15, 0, 0},
		{"InboxFilterNarrowed", "for an hour", []string{narrowedAt("0x19 %dx140", 10)}, 9, 10, 71},
		{"InboxFilterNarrowed", "the watcher restarts and forgets", []string{narrowedAt("0x19 %dx2 0x140", 10)}, 9, 69, 71},
		{"InboxFilterNarrowed", "an upgraded watcher finds an old one", []string{narrowedAt("_x20 %dx100", -60)}, 11, 0, 0},
		{"InboxIDsForgotten", "until the messages expire", []string{watched("forgotten_seconds", "a", "0x19 1200-30x39 0x60")}, 14, 15, 30},
		{"InboxIDsForgotten", "the clocks differ by four minutes", []string{watched("forgotten_seconds", "a", "0x19 240-30x7 0x100")}, 15, 0, 0},
		{"InboxSweepStalled", "until it moves", []string{idle + "0x19 30+30x59 0x40"}, 24, 25, 40},
		{"InboxSweepStalled", "it moves every ten minutes", []string{idle + strings.Repeat("0+30x19 ", 6)}, 30, 0, 0},
		{"InboxSweepUnfinished", "a new pod begins again after half an hour", []string{
			unswept("a", "9000-1x2879 stale"), unswept("b", "_x2940 9000-1x2839 0x20"),
		}, twoDays - 1, twoDays, twoDays + 10},
		{"InboxSweepUnfinished", "one sweep ends between two evaluations", []string{unswept("a", "9x2880 0 9x2900")}, twoDays + 10, 0, 0},
		{"InboxSweepUnfinished", "the watcher is removed during a sweep", []string{unswept("a", "9x100 stale")}, twoDays + 10, 0, 0},
	})
}

func TestLossOutlastsItsWatcherByADay(t *testing.T) {
	t.Parallel()
	const end = 10 + 24*60
	fired := evaluateFrom(t, "InboxEffectsLost", counted("a", "5x20 stale", "2x20 stale"), end-10, end)
	if fired[end] != "" {
		t.Error("it still fires a day after the last count")
	}
	for _, want := range []string{"shipping has no record of 7 acked events of stream OUTBOX", "relay verify"} {
		if !strings.Contains(fired[end-1], want) {
			t.Errorf("in its last minute it says %q, want %q", fired[end-1], want)
		}
	}
	if strings.Contains(fired[end-1], "redeliver") {
		t.Error("it leads straight to redeliver, which would apply rolled-back events")
	}
}

func TestDeadWatcherIsReportedForAWeek(t *testing.T) {
	t.Parallel()
	const end = 10 + 7*day
	series := []string{`inbox_watcher_blind{job="watcher", instance="a"} 0x20 stale`}
	fired := evaluateFrom(t, "InboxWatcherDown", series, end-10, end)
	if fired[end-1] == "" || fired[end] != "" {
		t.Errorf("it fires at the minutes %v, want %d as the last", minutes(fired), end-1)
	}
}

// A team may have loaded the other files and the manual's rules to adapt, with routes and silences for their names.
func TestWatchRulesHaveNamesOfTheirOwn(t *testing.T) {
	t.Parallel()
	for _, file := range []string{rulesFile, inboxRulesFile, "../docs/reference/alerts.md"} {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(string(text), "- alert: ") {
			t.Errorf("%s has no rules", file)
		}
		for _, rule := range load(t, watchRulesFile) {
			if strings.Contains(string(text), "- alert: "+rule.Alert+"\n") {
				t.Errorf("%s also has a rule %s", file, rule.Alert)
			}
		}
	}
}
