package deploy

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql/parser"
)

// deployment has the labels that Prometheus gives the targets of one deployment. Its relays, its watcher and its service
// each have a job, so a deployment has a prefix for their jobs.
type deployment struct{ cluster, namespace, jobPrefix string }

func production() deployment { return deployment{cluster: "eu", namespace: "prod"} }

// twins returns the namesakes of production, by the only label in which each differs from it.
func twins() map[string]deployment {
	return map[string]deployment{
		"cluster":   {cluster: "us", namespace: "prod"},
		"namespace": {cluster: "eu", namespace: "staging"},
		"job":       {cluster: "eu", namespace: "prod", jobPrefix: "other-"},
	}
}

// scrapes returns the series with the deployment's labels.
func (d deployment) scrapes(series ...string) (labelled []string) {
	for _, text := range series {
		text = strings.Replace(text, `job="`, `job="`+d.jobPrefix, 1)
		text = strings.Replace(text, "{", fmt.Sprintf("{cluster=%q, namespace=%q, ", d.cluster, d.namespace), 1)
		labelled = append(labelled, text)
	}
	return labelled
}

// healthySeries returns a deployment without a fault, up to the last minute. It has every metric that a rule reads, and
// the jobs, instances and consumers of the rules' tests. Its leader is b, which is the standby in most of those tests.
func healthySeries(last int) []string {
	const (
		container = `{job="kube-state-metrics", container="relay", pod="p"}`
		service   = `{job="shop", consumer="shipping"}`
		watcher   = `{job="watcher", instance="a"}`
	)
	always := func(value int) string { return fmt.Sprintf(" %dx%d", value, 2*last) }
	now := fmt.Sprintf(" %d+30x%d", start().Unix(), 2*last)
	once := " 0" + always(1)

	series := []string{
		"relay_leader" + one + always(0),
		"relay_leader" + two + always(1),
		"kube_pod_container_status_last_terminated_exitcode" + container + always(0),
		"kube_pod_container_status_restarts_total" + container + always(1),
		"kube_pod_container_status_ready" + container + always(1),
		"inbox_dead_letters" + service + always(0),
		"inbox_expired_spans" + service + always(0),
		"inbox_held_overdue_seconds" + service + always(0),
		"up" + watcher + always(1),
		"inbox_watcher_blind" + watcher + always(0),
		`inbox_sweep_idle_seconds{job="watcher", instance="a", stream="OUTBOX"}` + always(0),
		`inbox_checked_timestamp_seconds{job="watcher", consumer="shipping", durable="shipping"}` + now,
	}
	for _, gauge := range []string{
		"lost_effects", "unknown_effects", "missing_consumers", "unchecked_messages", "forgotten_seconds",
		"filter_narrowed_timestamp_seconds",
	} {
		series = append(series, watched(gauge, "a", always(0)))
	}
	for _, relay := range []string{one, two} {
		with := func(label string) string { return strings.Replace(relay, "}", ", "+label+"}", 1) }
		series = append(series,
			"relay_ready"+relay+always(1),
			"relay_sessions_total"+relay+once,
			"relay_slot_safe_bytes"+relay+always(20*gib),
			"relay_outbox_partitions_ahead_seconds"+relay+always(7*86400),
			"relay_retention_last_success_timestamp_seconds"+relay+now,
			"relay_publish_failures_total"+with(`code="timeout"`)+once,
			"relay_consumer_wait_seconds"+with(`consumer="shipping"`)+always(0),
			"relay_held_back"+with(`standby_slots="n2"`)+always(0),
			"relay_slot_repairs_total"+with(`order="exact"`)+always(0),
		)
		for _, metric := range zeroInHealthyRelay() {
			series = append(series, metric+relay+always(0))
		}
	}
	return series
}

func zeroInHealthyRelay() []string {
	return []string{
		"relay_audit_stale",
		"relay_consumer_expired_messages",
		"relay_consumer_still_seconds",
		"relay_events_dropped_total",
		"relay_foreign_messages_total",
		"relay_ids_restarted_timestamp_seconds",
		"relay_lag_seconds",
		"relay_missing_events",
		"relay_order_broken_total",
		"relay_parked_events",
		"relay_rollback_timestamp_seconds",
		"relay_second_primary",
		"relay_slot_catalog_age_transactions",
		"relay_slot_repair_rolled_back_events_total",
		"relay_slot_repair_sent_events_total",
		"relay_slot_repair_timestamp_seconds",
		"relay_slot_retained_bytes",
		"relay_stream_fullness_ratio",
		"relay_stream_regressions_total",
		"relay_stream_replicas_behind",
		"relay_unknown_events",
	}
}

// TestRules demands a case that raises each alert, so a new rule meets the twins as well.
func TestRulesBesideATwin(t *testing.T) {
	t.Parallel()
	rules := map[string]rulefmt.Rule{}
	for _, rule := range load(t, rulesFile, inboxRulesFile, watchRulesFile) {
		rules[rule.Alert] = rule
	}
	for _, test := range allAlertTests() {
		t.Run(test.alert+"/"+test.name, func(t *testing.T) {
			t.Parallel()
			checkBesideTwins(t, rules[test.alert], test.series, test.lastMinute())
		})
	}
}

// checkBesideTwins gives the series to production. The rule's alerts must then have production's cluster and namespace,
// and no healthy twin may change their minutes, labels, values or texts.
func checkBesideTwins(t *testing.T, rule rulefmt.Rule, series []string, last int) {
	t.Helper()
	prod := production()
	series = prod.scrapes(series...)
	alone := notifications(t, rule, series, last)

	// absent() reports that Prometheus has no deployment at all. So its alert has no labels, and any twin ends it.
	if strings.Contains(rule.Expr, "absent(") {
		alone = slices.DeleteFunc(alone, func(n notification) bool { return n.labels == "{}" })
	}
	for _, n := range alone {
		if n.cluster != prod.cluster || n.namespace != prod.namespace {
			t.Errorf("%s has lost the cluster or the namespace: %s", rule.Alert, n.labels)
			break
		}
	}
	if rule.Alert == acrossDeployments {
		return
	}
	for label, twin := range twins() {
		// The twin comes first, so that a text which takes the first result of too wide a query shows the twin's value.
		both := slices.Concat(twin.scrapes(healthySeries(last)...), series)
		if beside := notifications(t, rule, both, last); !slices.Equal(beside, alone) {
			t.Errorf("%s beside a twin with another %s:\n got %s\nwant %s", rule.Alert, label, brief(beside), brief(alone))
		}
	}
}

// notification is an alert that fires at a minute.
type notification struct {
	minute                   int
	cluster, namespace       string
	labels, value, statement string
}

// notifications returns the rule's alerts, ordered by minute and labels.
func notifications(t *testing.T, rule rulefmt.Rule, series []string, last int) (all []notification) {
	t.Helper()
	ask := prometheus(t, readBy(rule, series))
	fired := firing(t, rule, ask, 0, last)
	for _, minute := range slices.Sorted(maps.Keys(fired)) {
		var now []notification
		for _, sample := range fired[minute] {
			now = append(now, notification{
				minute:    minute,
				cluster:   sample.Metric.Get("cluster"),
				namespace: sample.Metric.Get("namespace"),
				labels:    sample.Metric.String(),
				value:     fmt.Sprint(sample.F),
				statement: expand(t, rule, sample, atMinute(minute), ask),
			})
		}
		slices.SortFunc(now, func(a, b notification) int { return strings.Compare(a.labels, b.labels) })
		all = append(all, now...)
	}
	return all
}

// readBy returns the series whose metric the rule names. Parsing the others would take most of a test's time.
func readBy(rule rulefmt.Rule, series []string) []string {
	text := rule.Expr + rule.Annotations["summary"] + rule.Annotations["description"]
	return slices.DeleteFunc(slices.Clone(series), func(s string) bool {
		metric, _, _ := strings.Cut(s, "{")
		return !strings.Contains(text, metric)
	})
}

func brief(all []notification) string {
	if len(all) == 0 {
		return "no alert"
	}
	return fmt.Sprintf("%d alerts, the first of which is %+v", len(all), all[0])
}

// A twin that lacks a rule's metric could not disturb that rule, and the test beside it would prove nothing.
func TestTwinHasEveryMetricOfTheRules(t *testing.T) {
	t.Parallel()
	has := map[string]bool{}
	for _, series := range parse(t, healthySeries(1)) {
		has[series.Labels().Get("__name__")] = true
	}
	for _, rule := range load(t, rulesFile, inboxRulesFile, watchRulesFile) {
		for _, node := range nodesOf(t, rule.Expr) {
			if selector, is := node.(*parser.VectorSelector); is && !has[selector.Name] {
				t.Errorf("%s reads %s: add its healthy value to healthySeries", rule.Alert, selector.Name)
			}
		}
	}
}

// acrossDeployments is the alert that compares relays with watchers, which may run in any cluster and namespace.
const acrossDeployments = "InboxEffectsUnchecked"

func TestWatcherMayRunElsewhereThanTheRelays(t *testing.T) {
	t.Parallel()
	listed := production().scrapes(`relay_consumer_wait_seconds{job="relay", consumer="shipping"} 0x40`)
	if len(evaluate(t, acrossDeployments, listed, scraped)) == 0 {
		t.Error("it does not fire without a watcher")
	}
	checked := fmt.Sprintf(`inbox_checked_timestamp_seconds{job="watcher", durable="shipping"} %d+30x40`, start().Unix())
	for label, elsewhere := range twins() {
		series := slices.Concat(listed, elsewhere.scrapes(checked))
		if fired := evaluate(t, acrossDeployments, series, scraped); len(fired) > 0 {
			t.Errorf("with a watcher in another %s, it fires at the minutes %v", label, minutes(fired))
		}
	}
}
