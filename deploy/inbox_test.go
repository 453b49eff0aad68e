package deploy

import (
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/promql"
)

// One alert for each consumer with dead letters, whatever its replicas report.
func TestInboxRule(t *testing.T) {
	t.Parallel()
	rule := load(t, inboxRulesFile)[0]
	engine := promql.NewEngine(promql.EngineOpts{MaxSamples: 100, Timeout: time.Minute})
	defer engine.Close()
	query, err := engine.NewInstantQuery(t.Context(), parse(t, []string{
		`inbox_dead_letters{consumer="billing", instance="a"} 0`,
		`inbox_dead_letters{consumer="shipping", instance="a"} NaN`,
		`inbox_dead_letters{consumer="shipping", instance="b"} 2`,
		`inbox_dead_letters{consumer="shipping", instance="c"} 2`,
	}), nil, rule.Expr, start())
	if err != nil {
		t.Fatal(err)
	}
	defer query.Close()
	alerts, err := query.Exec(t.Context()).Vector()
	if err != nil || len(alerts) != 1 || !strings.Contains(expand(t, rule, alerts[0], start(), nil), "shipping has 2 dead letters") {
		t.Errorf("%v, %v", alerts, err)
	}
}
