package deploy

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The manual has rules for a team to adapt. Each is quiet while its series exists, and fires once that is gone, although
// namesakes in another cluster and another namespace still have theirs.
func TestRulesToAdapt(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../docs/reference/alerts.md")
	if err != nil {
		t.Fatal(err)
	}
	blocks := regexp.MustCompile("(?s)### Two rules to adapt.*?```yaml\n(.*?)```.*?```\n(.*?)```").FindSubmatch(page)
	if blocks == nil {
		t.Fatal("the page has no rules")
	}
	file := filepath.Join(t.TempDir(), "rules.yml")
	if err := os.WriteFile(file, blocks[1], 0o600); err != nil {
		t.Fatal(err)
	}
	rules := load(t, file)
	ofPartitions := rules[1]
	ofPartitions.Expr = string(blocks[2])
	rules = append(rules, ofPartitions)

	const stays, vanishes = " 0x80", " 0x40 stale" // at minute 20.5
	wait := func(instance, consumer string) string {
		return fmt.Sprintf(`relay_consumer_wait_seconds{job="relay", instance=%q, consumer=%q}`, instance, consumer)
	}
	series := []string{
		`inbox_held_overdue_seconds{consumer="billing"}` + stays,
		`inbox_held_overdue_seconds{consumer="shipping"}` + vanishes,
		`inbox_held_overdue_seconds{consumer="shipping", job="service"}` + strings.Repeat(" NaN", 80), // of metrics.go
	}
	for _, instance := range []string{"a", "b"} {
		for _, consumer := range []string{"billing", "shipping-0", "shipping-1", "shipping-2"} {
			series = append(series, wait(instance, consumer)+stays)
		}
		series = append(series, wait(instance, "shipping")+vanishes, wait(instance, "shipping-3")+vanishes)
	}
	prod := production()
	var namesakes []string
	for _, text := range series {
		namesakes = append(namesakes, strings.Replace(text, vanishes, stays, 1))
	}
	series = slices.Concat(
		prod.scrapes(series...), twins()["cluster"].scrapes(namesakes...), twins()["namespace"].scrapes(namesakes...),
	)

	for i, want := range []int{26, 31, 31} {
		// absent() takes no labels from an expression, so the rule has to set them.
		if labels := rules[i].Labels; labels["cluster"] != prod.cluster || labels["namespace"] != prod.namespace {
			t.Errorf("%s has the labels %v", rules[i].Alert, labels)
		}
		var fired []int
		for minute := range firing(t, rules[i], prometheus(t, series), 0, 40) {
			fired = append(fired, minute)
		}
		if len(fired) == 0 || slices.Min(fired) != want {
			t.Errorf("%s fires at the minutes %v, want %d as the first", rules[i].Expr, fired, want)
		}
	}
}
