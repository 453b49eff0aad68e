package deploy

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

const (
	hour = 60 // minutes
	day  = 24 * hour

	// scraped is the number of minutes for which the series of relays last.
	scraped = 20
)

// relays returns the series of a job's leader and standby, which begin at the first minute and then vanish. Both are healthy,
// except that the leader has the values of faults, by metric.
func relays(job string, first int, faults map[string]string) (series []string) {
	const safeBytes = "20000000000x40"
	nans := strings.Repeat("NaN ", 2*scraped+1)
	standby := map[string]string{
		"relay_leader": "0x40", "relay_ready": "1x40", "relay_lag_seconds": nans, "relay_events_published_total": "0x40",
		"relay_slot_safe_bytes": safeBytes, "relay_slot_retained_bytes": "0x40", "relay_second_primary": "0x40",
		"relay_order_broken_total": "0x40", "relay_stream_regressions_total": "0x40",
		"relay_missing_events": nans, "relay_audit_stale": nans, "relay_consumer_wait_seconds": "0x40",
	}
	leader := maps.Clone(standby)
	maps.Copy(leader, map[string]string{
		"relay_leader": "1x40", "relay_lag_seconds": "0x40", "relay_events_published_total": "0+300x40",
		"relay_missing_events": "0x40", "relay_audit_stale": "0x40",
	})
	maps.Copy(leader, faults)
	for instance, metrics := range map[string]map[string]string{job + "-a": leader, job + "-b": standby} {
		for metric, values := range metrics {
			series = append(series, fmt.Sprintf("%s{job=%q, instance=%q} _x%d %s stale", metric, job, instance, 2*first, values))
		}
	}
	return series
}

// withOneJobAndTwo runs a test without a second job, and with a healthy job "staging" that is scraped until the given minute.
func withOneJobAndTwo(t *testing.T, name string, minute int, test func(t *testing.T, staging []string)) {
	t.Helper()
	t.Run(name+"/one job", func(t *testing.T) { test(t, nil) })
	t.Run(name+"/two jobs", func(t *testing.T) { test(t, relays("staging", minute-scraped, nil)) })
}

func TestNoLeaderLastsForAWeek(t *testing.T) {
	t.Parallel()
	said := func(t *testing.T, staging []string, minute int) string {
		return evaluateFrom(t, "RelayNoLeader", append(relays("prod", 0, nil), staging...), minute-1, minute)[minute]
	}
	for _, minute := range []int{scraped + 2, scraped + hour + 1, scraped + 7*day - 1} {
		withOneJobAndTwo(t, fmt.Sprint("minute ", minute), minute, func(t *testing.T, staging []string) {
			if got := said(t, staging, minute); strings.Count(got, "No ready relay") != 1 || !strings.Contains(got, "(prod)") {
				t.Errorf("want one alert, for prod: %q", got)
			}
		})
	}
	const later = scraped + 7*day + 2
	withOneJobAndTwo(t, "then the job counts as retired", later, func(t *testing.T, staging []string) {
		got, noRelayAtAll := said(t, staging, later), staging == nil
		if strings.Contains(got, "prod") || (got != "") != noRelayAtAll {
			t.Errorf("want an alert only while no job has a relay, and without a job's name: %q", got)
		}
	})
}

// A relay that has ended has no metrics, so each critical alert resolves by itself although its cause may remain.
// RelayNoLeader must then fire for that job.
func TestCriticalAlertsHandOverToNoLeader(t *testing.T) {
	t.Parallel()
	fault := func(metric, values string) []string { return relays("prod", 0, map[string]string{metric: values}) }
	exit := func(code string) []string {
		return append(relays("prod", 0, nil), pod(code+"x40 stale", "0+1x40 stale", "0x40 stale")...)
	}
	tests := map[string]struct {
		series []string
		lasts  int // minutes for which it outlives its series
	}{
		"RelayStalled":          {fault("relay_ready", "0x40"), 0},
		"RelaySecondPrimary":    {fault("relay_second_primary", "1x40"), 0},
		"RelaySlotDanger":       {fault("relay_slot_safe_bytes", "20000000000-400000000x40"), 14}, // the window of the forecast
		"RelayPartitionsEnd":    {fault("relay_outbox_partitions_ahead_seconds", "86400x40"), 0},
		"RelayOrderBroken":      {fault("relay_order_broken_total", "0x39 1"), 59}, // an hour from the event
		"RelayStreamRegressed":  {fault("relay_stream_regressions_total", "0x39 1"), 59},
		"RelayEventsMissing":    {fault("relay_missing_events", "3x40"), 0},
		"RelayEventsRolledBack": {fault("relay_rollback_timestamp_seconds", fmt.Sprintf("0x39 %d", atMinute(scraped).Unix())), 59},
		"RelayIDsRestarted":     {fault(idsRestarted, fmt.Sprintf("0x39 %d", atMinute(scraped).Unix())), 59},
		"RelayPoison":           {exit("4"), 0},
		"RelayUnfit":            {exit("5"), 0},
	}
	for _, rule := range load(t, rulesFile, inboxRulesFile) {
		if rule.Labels["severity"] != "critical" || rule.Alert == "RelayNoLeader" {
			continue
		}
		test, tested := tests[rule.Alert]
		if !tested {
			t.Errorf("no test says what %s shows when its series vanish", rule.Alert)
			continue
		}
		end := scraped + test.lasts
		withOneJobAndTwo(t, rule.Alert, end+2, func(t *testing.T, staging []string) {
			series := slices.Concat(test.series, staging)
			if fired := minutes(evaluate(t, rule.Alert, series, end+2)); len(fired) == 0 || slices.Max(fired) != end {
				t.Errorf("it fires at the minutes %v, want %d as the last", fired, end)
			}
			noLeader := evaluate(t, "RelayNoLeader", series, end+2)
			for minute := scraped + 2; minute <= end+2; minute++ {
				if said := noLeader[minute]; !strings.Contains(said, "(prod)") || strings.Contains(said, "staging") {
					t.Fatalf("at minute %d RelayNoLeader says %q", minute, said)
				}
			}
		})
	}
}
