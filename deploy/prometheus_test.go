package deploy

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/template"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/util/annotations"
)

// promtoolSamples is the most samples that promtool test rules lets a query hold. Users test their copies of the rules with it.
const promtoolSamples = 10_000

// prometheus returns a function that runs instant queries on the series.
func prometheus(t *testing.T, series []string) template.QueryFunc {
	t.Helper()
	engine := promql.NewEngine(promql.EngineOpts{MaxSamples: promtoolSamples, Timeout: time.Minute, LookbackDelta: 5 * time.Minute})
	t.Cleanup(func() { engine.Close() })
	stored := parse(t, series)
	return func(ctx context.Context, expr string, at time.Time) (promql.Vector, error) {
		query, err := engine.NewInstantQuery(ctx, stored, nil, expr, at)
		if err != nil {
			return nil, err
		}
		defer query.Close()
		result, err := query.Exec(ctx).Vector()
		return slices.Clone(result), err
	}
}

// evaluate asks for the alert once a minute, as Prometheus does, and returns what it said at the minutes at which it fired.
func evaluate(t *testing.T, alert string, series []string, last int) map[int]string {
	t.Helper()
	return evaluateFrom(t, alert, series, 0, last)
}

// evaluateFrom is evaluate for a Prometheus that loads the rule at the first minute.
func evaluateFrom(t *testing.T, alert string, series []string, first, last int) map[int]string {
	t.Helper()
	rule := ruleOf(t, alert)
	ask := prometheus(t, series)
	fired := map[int]string{}
	for minute, samples := range firing(t, rule, ask, first, last) {
		for _, sample := range samples {
			fired[minute] += expand(t, rule, sample, atMinute(minute), ask)
		}
	}
	return fired
}

// firing evaluates a rule once a minute, and returns its alerts by the minutes at which they fire.
func firing(t *testing.T, rule rulefmt.Rule, ask template.QueryFunc, first, last int) map[int]promql.Vector {
	t.Helper()
	fired, since := map[int]promql.Vector{}, map[string]int{}
	for minute := first; minute <= last; minute++ {
		result, err := ask(t.Context(), rule.Expr, atMinute(minute))
		if err != nil {
			t.Fatal(err)
		}
		now := map[string]int{}
		for _, sample := range result {
			key := sample.Metric.String()
			now[key] = minute
			if began, before := since[key]; before {
				now[key] = began
			}
			if time.Duration(minute-now[key])*time.Minute >= time.Duration(rule.For) {
				fired[minute] = append(fired[minute], sample)
			}
		}
		since = now
	}
	return fired
}

func atMinute(minute int) time.Time { return start().Add(time.Duration(minute) * time.Minute) }

// expand writes an alert's texts as Prometheus does.
func expand(t *testing.T, rule rulefmt.Rule, sample promql.Sample, at time.Time, ask template.QueryFunc) string {
	t.Helper()
	const defs = "{{$labels := .Labels}}{{$value := .Value}}"
	text, err := template.NewTemplateExpander(t.Context(), defs+rule.Annotations["summary"]+"\n"+rule.Annotations["description"], rule.Alert,
		template.AlertTemplateData(sample.Metric.Map(), nil, "", sample), model.TimeFromUnixNano(at.UnixNano()), ask, nil, nil).Expand()
	if err != nil || strings.Contains(text, "<no value>") {
		t.Errorf("%s: %v: %s", rule.Alert, err, text)
	}
	return text
}

func start() time.Time { return time.Unix(1_800_000_000, 0) }

// memory is a storage of the series of one test.
type memory []storage.Series

// parse reads series in Prometheus's notation for tests, a value every 30 s.
func parse(t *testing.T, series []string) memory {
	t.Helper()
	var m memory
	for _, text := range series {
		name, values, err := parser.NewParser(parser.Options{}).ParseSeriesDesc(text)
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		var all []chunks.Sample
		for i, v := range values {
			if !v.Omitted {
				all = append(all, number{start().Add(time.Duration(i) * 30 * time.Second).UnixMilli(), v.Value})
			}
		}
		m = append(m, storage.NewListSeries(name, all))
	}
	return m
}

// Querier makes memory a storage.Queryable.
func (m memory) Querier(int64, int64) (storage.Querier, error) {
	return &storage.MockQuerier{SelectMockFunction: func(_ bool, _ *storage.SelectHints, matchers ...*labels.Matcher) storage.SeriesSet {
		found := &set{at: -1}
		for _, s := range m {
			fits := func(matcher *labels.Matcher) bool { return matcher.Matches(s.Labels().Get(matcher.Name)) }
			if !slices.ContainsFunc(matchers, func(matcher *labels.Matcher) bool { return !fits(matcher) }) {
				found.all = append(found.all, s)
			}
		}
		return found
	}}, nil
}

// number is one sample.
type number struct {
	at    int64
	value float64
}

func (n number) T() int64                      { return n.at }
func (n number) ST() int64                     { return 0 }
func (n number) F() float64                    { return n.value }
func (n number) H() *histogram.Histogram       { return nil }
func (n number) FH() *histogram.FloatHistogram { return nil }
func (n number) Type() chunkenc.ValueType      { return chunkenc.ValFloat }
func (n number) Copy() chunks.Sample           { return n }

// set goes through series.
type set struct {
	all memory
	at  int
}

func (s *set) Next() bool {
	s.at++
	return s.at < len(s.all)
}
func (s *set) At() storage.Series                { return s.all[s.at] }
func (s *set) Err() error                        { return nil }
func (s *set) Warnings() annotations.Annotations { return nil }

func minutes(fired map[int]string) (all []int) {
	for minute := range fired {
		all = append(all, minute)
	}
	slices.Sort(all)
	return all
}
