package deploy

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/common/model"
	"github.com/prometheus/common/promslog"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql/parser"
)

const (
	rulesFile      = "prometheus/relay.rules.yml"
	inboxRulesFile = "prometheus/inbox.rules.yml"
	watchRulesFile = "prometheus/watch.rules.yml"
)

// alertTest: series are what Prometheus has, a sample every 30 s, in its notation for tests: a+bxn is n+1 values from a on, _ is none.
// Then the minutes at which an alert fires, and from what minute on it does not.
type alertTest struct {
	alert  string
	name   string
	series []string
	quiet  int // minute at which it does not fire yet
	fires  int // minute at which it fires; 0 = never
	over   int // minute at which it does not fire any more, after a recovery
}

func (a alertTest) lastMinute() int { return max(a.quiet, a.fires, a.over, 60) }

const (
	one = `{job="relay", instance="a"}`
	two = `{job="relay", instance="b"}`
	gib = 1 << 30
)

// pod returns what kube-state-metrics reports of a relay's container. The test beside a twin adds the namespace.
func pod(exitCode, restarts, ready string) []string {
	const prefix, labels = "kube_pod_container_status_", `{container="relay", pod="p"} `
	return []string{prefix + "last_terminated_exitcode" + labels + exitCode, prefix + "restarts_total" + labels + restarts, prefix + "ready" + labels + ready}
}

const idsRestarted = "relay_ids_restarted_timestamp_seconds"

// rollbackAt returns a relay's time of the last rollback. values has a %d for each of the minutes.
func rollbackAt(relay, values string, minutes ...int) string {
	var times []any
	for _, minute := range minutes {
		times = append(times, atMinute(minute).Unix())
	}
	return "relay_rollback_timestamp_seconds" + relay + " " + fmt.Sprintf(values, times...)
}

func alertTests() []alertTest {
	nans := strings.Repeat(" NaN", 120)
	const wait = `relay_consumer_wait_seconds{job="relay", instance="a", consumer="shipping"}`
	return []alertTest{
		{"RelayNoLeader", "a standby takes over at once", []string{"relay_leader" + one + " 1x20 0x100", "relay_leader" + two + " 0x20 1x100"}, 5, 0, 0},
		{"RelayNoLeader", "nobody leads", []string{"relay_leader" + one + " 1x20 0x40 1x60", "relay_leader" + two + " 0x120"}, 10, 13, 40},
		{"RelayNoLeader", "all relays are gone", []string{"relay_leader" + one + " 1x20 stale _x60 1x40", "relay_leader" + two + " 0x20 stale"}, 10, 30, 45},
		{"RelayNoLeader", "there was none before", []string{"relay_leader" + one + " _x60 1x60"}, 0, 10, 35},
		{"RelayNoLeader", "the leader yields within the minute", []string{"relay_leader" + one + " 1x21 0x2 1x96", "relay_ready" + one + " 1x19 0x4 1x96"}, 10, 11, 13},
		{"RelayNoStandby", "a dead standby", []string{"relay_leader" + one + " 1x400", "relay_leader" + two + " 0x60 stale _x300 0x40"}, 39, 175, 185},
		{"RelayNoStandby", "a rolling restart", []string{"relay_leader" + one + " 1x60 stale _x5 0x60", "relay_leader" + two + " 0x68 stale _x5 1x60"}, 35, 0, 0},
		{"RelayNoStandby", "a lone relay is replaced", []string{"relay_leader" + one + " 1x44 stale", "relay_leader" + two + " _x38 0x6 1x80"}, 35, 0, 0},
		{"RelayStreamFills", "the limit is raised", []string{"relay_stream_fullness_ratio" + one + " 0.79x20 0.8x60 0.4x40", "relay_stream_fullness_ratio" + two + nans}, 14, 17, 45},
		{"RelayStreamFills", "no limit", []string{"relay_stream_fullness_ratio" + one + nans}, 30, 0, 0},
		{"RelayReplicaBehind", "a dead server", []string{"relay_stream_replicas_behind" + one + " 0x20 1x60 0x40", "relay_stream_replicas_behind" + two + nans}, 24, 27, 45},
		{"RelayReplicaBehind", "a rolling restart", []string{"relay_stream_replicas_behind" + one + " 0x20 1x20 0x80"}, 15, 0, 0},
		{"RelaySecondPrimary", "a former primary boots", []string{"relay_second_primary" + one + " 0x20 1x60 0x40"}, 11, 14, 45},
		{"RelaySecondPrimary", "one check during a failover", []string{"relay_second_primary" + one + " 0x19 1x2 0x100"}, 11, 0, 0},
		{"RelayTwoLeaders", "a takeover", []string{"relay_leader" + one + " 1x20 0x100", "relay_leader" + two + " 0x18 1x102"}, 10, 0, 0},
		{"RelayTwoLeaders", "two slots in one job", []string{"relay_leader" + one + " 1x120", "relay_leader" + two + " 1x60 0x60"}, 1, 5, 35},
		{"RelayStalled", "a standby that is not ready is no stall", []string{"relay_leader" + one + " 0x120", "relay_ready" + one + " 0x120"}, 10, 0, 0},
		{"RelayStalled", "the broker is away", []string{"relay_leader" + one + " 1x120", "relay_ready" + one + " 1x20 0x40 1x60"}, 10, 13, 35},
		{"RelayHeldBack", "a standby is down", []string{`relay_held_back{job="relay", standby_slots="n2"} _x20 1x40 stale`}, 9, 11, 35},
		{"RelayStandbyNotReady", "PostgreSQL is away", []string{"relay_leader" + two + " 0x120", "relay_ready" + two + " 1x20 0x40 1x60"}, 13, 17, 35},
		{"RelayLag", "not known is not late", []string{"relay_lag_seconds" + one + nans, "relay_lag_seconds" + two + " 0x120"}, 30, 0, 0},
		{"RelayLag", "late", []string{"relay_lag_seconds" + one + " 0x20 0+30x60 0x40", "relay_lag_seconds" + two + nans}, 10, 20, 45},
		{"RelayConsumerStuck", "a handler that takes some minutes", []string{"relay_consumer_still_seconds" + one + " 0+30x7 0x113"}, 20, 0, 0},
		{"RelayConsumerStuck", "a new consumer of an old stream", []string{"relay_consumer_still_seconds" + one + " 0x19 86400 0x100"}, 20, 0, 0},
		{"RelayConsumerStuck", "a consumer without a process", []string{"relay_consumer_still_seconds" + one + " 0x20 0+30x60 0x40", "relay_consumer_still_seconds" + two + nans}, 14, 16, 45},
		{"RelayConsumerLate", "one event hangs", []string{wait + " 0x20 0+30x60 0x40"}, 21, 22, 42},
		{"RelayConsumerLate", "a stale ack floor until the first ack", []string{wait + " 0x19 86400 0x100"}, 20, 0, 0},
		{"RelayConsumerLate", "a stale ack floor, and then that relay stops", []string{wait + " 0x19 86400 stale", strings.Replace(wait, `"a"`, `"b"`, 1) + " 0x120"}, 20, 0, 0},
		{"RelayConsumerLate", "a backlog that takes nine minutes", []string{wait + " 0+30x18 0x100"}, 20, 0, 0},
		{"RelayConsumerLate", "one list in eight succeeds", []string{wait + strings.Repeat(" 3600 stale _x6", 8) + " 0x60"}, 0, 1, 35},
		{"RelayConsumerLate", "an unknown consumer hides no other", []string{wait + " 0+30x60 0x40", "relay_consumer_wait_seconds" + one + nans}, 11, 12, 32},
		{"RelayConsumersUnknown", "the list is refused", []string{"relay_leader" + one + " 1x160", "relay_consumer_wait_seconds" + one + nans + " stale"}, 9, 10, 61},
		{"RelayConsumersUnknown", "a consumer's servers are down", []string{"relay_leader" + one + " 1x160", wait + nans + " 0x40"}, 9, 10, 61},
		{"RelayConsumersUnknown", "an election", []string{"relay_leader" + one + " 1x120", wait + " 0x20 NaN NaN NaN 0x100"}, 11, 0, 0},
		{"RelayConsumersUnknown", "only a standby cannot tell", []string{"relay_leader" + two + " 0x120", "relay_consumer_wait_seconds" + two + nans}, 30, 0, 0},
		{"RelayConsumerExpired", "none", []string{"relay_consumer_expired_messages" + one + " 0x120"}, 20, 0, 0},
		{"RelayConsumerExpired", "a stopped consumer", []string{"relay_consumer_expired_messages" + one + " 0x20 100x60 0x40", "relay_consumer_expired_messages" + two + nans}, 9, 15, 45},
		{"RelayInterrupted", "once", []string{`relay_publish_failures_total{job="relay", code="timeout"} 0x20 1x100`}, 12, 0, 0},
		{"RelayInterrupted", "duplicates", []string{`relay_publish_failures_total{job="relay", code="duplicate"} 0x20 1+1x100`}, 25, 0, 0},
		{"RelayInterrupted", "again and again", []string{`relay_publish_failures_total{job="relay", code="refused"} 0x20 1+1x40 41x60`}, 10, 25, 50},
		{"RelaySessionsEnd", "a start", []string{"relay_sessions_total" + one + " 0x2 1x118"}, 5, 0, 0},
		{"RelaySessionsEnd", "one after the other", []string{"relay_sessions_total" + one + " 1+1x60 61x60"}, 2, 20, 50},
		{
			"RelaySlotDanger", "checkpoints make a saw-tooth", []string{
				"relay_slot_safe_bytes" + one + " " + strings.Repeat("2000000000-50000000x9 ", 12), "relay_slot_retained_bytes" + one + " 100000000x120",
			}, 30, 0, 0,
		},
		{"RelaySlotDanger", "without a limit", []string{"relay_slot_safe_bytes" + one + nans, "relay_slot_retained_bytes" + one + " 0+1000000000x120"}, 30, 0, 0},
		{
			"RelaySlotDanger", "it shrinks to nothing within the hour", []string{
				fmt.Sprintf("relay_slot_safe_bytes%s %dx40 %d-20000000x50 %[3]dx60", one, 2*gib, 2*gib),
				fmt.Sprintf("relay_slot_retained_bytes%s 0x40 0+20000000x50 0x60", one),
			}, 20, 40, 62,
		},
		{
			"RelaySlotDanger", "nine tenths are used, and it stands still", []string{
				fmt.Sprintf("relay_slot_safe_bytes%s %dx60 %dx60", one, gib, 20*gib), fmt.Sprintf("relay_slot_retained_bytes%s %dx60 0x60", one, 19*gib),
			}, 4, 7, 35,
		},
		{
			"RelaySlotFills", "three quarters are used", []string{
				fmt.Sprintf("relay_slot_safe_bytes%s %dx60 %dx60", one, gib, 5*gib), fmt.Sprintf("relay_slot_retained_bytes%s %dx60 0x60", one, 4*gib),
			}, 14, 17, 35,
		},
		{"RelayWALHeld", "a long outage", []string{fmt.Sprintf("relay_slot_retained_bytes%s %dx20 %dx60 0x40", one, gib, 21*gib)}, 20, 27, 45},
		{"RelayCatalogHeld", "a slot that moves", []string{"relay_slot_catalog_age_transactions" + one + " " + strings.Repeat("0+100000x9 ", 12)}, 30, 0, 0},
		{"RelayCatalogHeld", "a slot at rest", []string{"relay_slot_catalog_age_transactions" + one + " 0+5000000x60 0x60"}, 20, 27, 32},
		{"RelayRetention", "no retention", []string{"relay_retention_last_success_timestamp_seconds" + one + nans}, 60, 0, 0},
		{"RelayRetention", "the leader's counts, not the standby's", []string{
			fmt.Sprintf("relay_retention_last_success_timestamp_seconds%s %d+30x800", one, start().Unix()), "relay_retention_last_success_timestamp_seconds" + two + nans + strings.Repeat(" NaN", 700),
		}, 60, 0, 0},
		{"RelayRetention", "none for hours", []string{fmt.Sprintf("relay_retention_last_success_timestamp_seconds%s %dx780 %dx40", one, start().Unix(), start().Unix()+390*60)}, 370, 377, 395},
		{"RelayPartitionsEnd", "not partitioned", []string{"relay_outbox_partitions_ahead_seconds" + one + nans}, 60, 0, 0},
		{"RelayPartitionsEnd", "a day is left", []string{"relay_outbox_partitions_ahead_seconds" + one + " 604800x20 86400x60 604800x40"}, 20, 27, 45},
		{"RelayOrderBroken", "once", []string{"relay_order_broken_total" + one + " 0x20 1x240"}, 9, 15, 90},
		{"RelayStreamRegressed", "once", []string{"relay_stream_regressions_total" + one + " 0x20 1x240"}, 9, 15, 90},
		{"RelayForeignWriter", "foreign messages", []string{"relay_foreign_messages_total" + one + " 0x20 3x240"}, 9, 15, 90},
		{"RelayEventDropped", "as told", []string{"relay_events_dropped_total" + one + " 0x20 1x240"}, 9, 15, 90},
		{"RelayEventsMissing", "until a repair", []string{"relay_missing_events" + one + " 0x20 5x60 0x60"}, 9, 12, 45},
		{"RelaySlotRepaired", "for a quarter of an hour", []string{
			`relay_slot_repairs_total{job="relay", instance="a", order="exact"} 0x20 1x100`,
			fmt.Sprintf("relay_slot_repair_timestamp_seconds%s 0x20 %dx100", one, start().Unix()+600),
		}, 9, 12, 30},
		{"RelayIDsRestarted", "at the first scrape, and after the leader has ended", []string{
			idsRestarted + one + fmt.Sprintf(" %s%d stale", strings.Repeat("NaN ", 20), atMinute(10).Unix()), idsRestarted + two + nans,
		}, 9, 10, 71},
		{"RelayIDsRestarted", "the ids keep rising", []string{idsRestarted + one + nans}, 30, 0, 0},
		{"RelayEventsRolledBack", "for an hour", []string{rollbackAt(one, "0x20 %dx140", 10), rollbackAt(two, nans)}, 9, 69, 71},
		{"RelayEventsRolledBack", "no relay shows the time for a while", []string{
			rollbackAt(one, "0x20 %dx4 stale", 10), rollbackAt(two, strings.Repeat("NaN ", 61)+"%dx100", 10),
		}, 9, 25, 71},
		{"RelayEventsRolledBack", "a new leader shows an old rollback", []string{rollbackAt(one, strings.Repeat("NaN ", 21)+"%dx100", -61)}, 5, 0, 0},
		{"RelayEventsUnknown", "until they are accepted", []string{"relay_unknown_events" + one + " 0x20 5x60 0x60"}, 9, 12, 45},
		{"RelayAuditStale", "until the next pass", []string{"relay_audit_stale" + one + " 0x20 1x60 0x60"}, 15, 25, 45},
		{"RelayEventsParked", "until somebody has mended it", []string{"relay_parked_events" + one + " 0x20 1x60 0x60"}, 9, 12, 45},
		{"RelayPoison", "exit 4, until a limit is raised", pod("_x20 4x100", "0x20 1+1x20 21x80", "1x20 0x20 1x80"), 9, 12, 24},
		{"RelayPoison", "ready for a moment after each restart", pod("4x120", "1+1x40 41x80", strings.Repeat("0 0 0 1 ", 10)+"1x80"), 0, 15, 24},
		{"RelayPoison", "exit 1", pod("1x120", "1+1x120", "0x120"), 9, 0, 0},
		{"RelayPoison", "NATS is down, long after exit 4", pod("4x120", "3x120", "1x60 0x60"), 9, 0, 0},
		{"RelayUnfit", "exit 6, until the table is back", pod("_x20 6x100", "0x20 1+1x20 21x80", "1x20 0x20 1x80"), 9, 17, 24},
		{"RelayUnfit", "a first deployment waits for its setup", pod("5x120", "1+1x3 4x116", "0x3 1x116"), 9, 0, 0},
		{"RelayUnfit", "killed", pod("137x120", "1+1x120", "0x120"), 9, 0, 0},
		{"InboxDeadLetters", "until a retry", []string{`inbox_dead_letters{job="shop", consumer="shipping"} 0x20 2x60 0x40`}, 14, 17, 45},
		{"InboxHeldEvents", "the service is stopped", []string{`inbox_held_overdue_seconds{job="shop", consumer="shipping"} 0x20 0+30x60 0x40`}, 21, 22, 42},
		{"InboxHeldEvents", "an exporter without that gauge", []string{`inbox_held_events{job="shop", consumer="shipping"} 3x120`}, 30, 0, 0},
		{"InboxExpiredMessages", "until the rows are deleted", []string{`inbox_expired_spans{job="shop", consumer="shipping"} 0x20 1x60 0x40`}, 9, 12, 45},
	}
}

func allAlertTests() []alertTest { return slices.Concat(alertTests(), watchAlertTests()) }

func TestRules(t *testing.T) {
	t.Parallel()
	tested := map[string]bool{}
	for _, test := range allAlertTests() {
		if test.fires > 0 {
			tested[test.alert] = true
			if test.over <= test.fires {
				t.Errorf("%s, %s: the test has no recovery", test.alert, test.name)
			}
		}
		t.Run(test.alert+"/"+test.name, func(t *testing.T) {
			t.Parallel()
			fired := evaluate(t, test.alert, test.series, test.lastMinute())
			if fired[test.quiet] != "" {
				t.Errorf("fires at minute %d", test.quiet)
			}
			if test.fires > 0 && fired[test.fires] == "" {
				t.Errorf("does not fire at minute %d; it does at %v", test.fires, minutes(fired))
			}
			if test.over > 0 && fired[test.over] != "" {
				t.Errorf("still fires at minute %d", test.over)
			}
			if test.fires == 0 && len(minutes(fired)) > 0 {
				t.Errorf("fires at %v", minutes(fired))
			}
		})
	}
	for _, rule := range load(t, rulesFile, inboxRulesFile, watchRulesFile) {
		if !tested[rule.Alert] {
			t.Errorf("no test makes %s fire", rule.Alert)
		}
	}
}

// The alert itself names the cause, as far as the metrics know it.
func TestStalledSaysWhy(t *testing.T) {
	t.Parallel()
	series := []string{"relay_leader" + one + " 1x60", "relay_ready" + one + " 0x60"}
	failures := func(instance, code, values string) string {
		return fmt.Sprintf(`relay_publish_failures_total{job="relay", instance=%q, code=%q} %s`, instance, code, values)
	}
	for want, more := range map[string][]string{
		"is not ready. GET /readyz": nil,
		"is not ready. Publishing ended with refused. GET /readyz": {
			failures("a", "timeout", "7x60"), failures("a", "refused", "0+1x60"), failures("b", "answer", "0+9x60"),
		},
	} {
		if said := evaluate(t, "RelayStalled", append(more, series...), 10)[10]; !strings.Contains(said, want) {
			t.Errorf("want %q in %q", want, said)
		}
	}
}

// Alertmanager notifies once for a set of labels, so those must change with each rollback, and not with the leader.
func TestEachRollbackIsOneAlert(t *testing.T) {
	t.Parallel()
	series := []string{rollbackAt(one, "0x20 %dx20 stale", 10), rollbackAt(two, strings.Repeat("NaN ", 45)+"%dx34 %dx140", 10, 40)}
	minutesOf := map[string]int{}
	for _, n := range notifications(t, ruleOf(t, "RelayEventsRolledBack"), series, 120) {
		minutesOf[n.labels]++
	}
	if got := slices.Sorted(maps.Values(minutesOf)); !slices.Equal(got, []int{29, 60}) {
		t.Errorf("want one alert until the second rollback, and one for the hour from that: %v", minutesOf)
	}
}

// Every alert says how bad it is, what it is, and which section of the runbook to read.
func TestRulesNameTheRunbook(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../docs/runbook.md")
	if err != nil {
		t.Fatal(err)
	}
	anchors := map[string]bool{}
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, "#") {
			title := strings.ToLower(strings.TrimSpace(strings.TrimLeft(line, "#")))
			anchors[strings.ReplaceAll(regexp.MustCompile(`[^a-z0-9 _-]`).ReplaceAllString(title, ""), " ", "-")] = true
		}
	}
	for _, rule := range load(t, rulesFile, inboxRulesFile, watchRulesFile) {
		if !slices.Contains([]string{"critical", "warning"}, rule.Labels["severity"]) {
			t.Errorf("%s: severity %q", rule.Alert, rule.Labels["severity"])
		}
		notes := rule.Annotations
		if notes["summary"] == "" || notes["description"] == "" {
			t.Errorf("%s: no summary or no description", rule.Alert)
		}
		section, found := strings.CutPrefix(notes["runbook_url"], "https://github.com/relay/relay/blob/main/docs/runbook.md#")
		if !found || !anchors[section] {
			t.Errorf("%s: docs/runbook.md has no section %q", rule.Alert, section)
		}
	}
}

func ruleOf(t *testing.T, alert string) rulefmt.Rule {
	t.Helper()
	all := load(t, rulesFile, inboxRulesFile, watchRulesFile)
	i := slices.IndexFunc(all, func(r rulefmt.Rule) bool { return r.Alert == alert })
	if i < 0 {
		t.Fatalf("there is no alert %s", alert)
	}
	return all[i]
}

func load(t *testing.T, files ...string) (all []rulefmt.Rule) {
	t.Helper()
	for _, file := range files {
		groups, errs := rulefmt.ParseFile(file, false, model.UTF8Validation, parser.NewParser(parser.Options{}), promslog.NewNopLogger())
		for _, err := range errs {
			t.Fatal(err)
		}
		for _, g := range groups.Groups {
			all = append(all, g.Rules...)
		}
	}
	return all
}
