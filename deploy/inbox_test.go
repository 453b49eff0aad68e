package deploy

import (
	"fmt"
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

// The alert comes within six minutes of the last ack, wherever that falls between two scrapes and two evaluations.
func TestStalledConsumerAlertsInTime(t *testing.T) {
	t.Parallel()
	const scrape = 30 // seconds
	for lastAck := 600; lastAck < 660; lastAck++ {
		series := "relay_consumer_still_seconds" + one
		for at := 0; at <= 1200; at += scrape {
			series += fmt.Sprint(" ", max(0, at-scrape-lastAck)) // relay serves what NATS told it at the previous scrape
		}
		fired := minutes(evaluate(t, "RelayConsumerStuck", []string{series}, 20))
		if len(fired) == 0 || fired[0]*60-lastAck > 360 || fired[0]*60-lastAck < 270 {
			t.Errorf("after a last ack at second %d it fires at the minutes %v", lastAck, fired)
		}
	}
}
