package deploy

import (
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/promql/parser"
)

// deploymentLabels tell the deployments in one Prometheus apart.
func deploymentLabels() []string { return []string{"cluster", "namespace", "job"} }

// nodesOf returns an expression and all its parts.
func nodesOf(t *testing.T, expr string) (nodes []parser.Node) {
	t.Helper()
	root, err := parser.NewParser(parser.Options{}).ParseExpr(expr)
	if err != nil {
		t.Fatalf("%s: %v", expr, err)
	}
	parser.Inspect(root, func(node parser.Node, _ []parser.Node) error {
		nodes = append(nodes, node)
		return nil
	})
	return nodes
}

// mergesAcross reports whether an aggregation or an operator combines series that differ in the label.
func mergesAcross(node parser.Node, label string) bool {
	switch node := node.(type) {
	case *parser.AggregateExpr:
		listed := slices.Contains(node.Grouping, label)
		if node.Without {
			return listed
		}
		return !listed
	case *parser.BinaryExpr:
		if node.VectorMatching == nil { // one side is a number
			return false
		}
		listed := slices.Contains(node.VectorMatching.MatchingLabels, label)
		if node.VectorMatching.On {
			return !listed
		}
		return listed
	}
	return false
}

func checkKeepsApart(t *testing.T, name, expr string, labels []string) {
	t.Helper()
	for _, node := range nodesOf(t, expr) {
		for _, label := range labels {
			if mergesAcross(node, label) {
				t.Errorf("%s disregards the label %s in: %s", name, label, node)
			}
		}
	}
}

// A healthy twin does not expose every matcher that is too wide: "and on (pod)" mixes two deployments only while each has
// a part of the fault. So this test reads the expressions.
func TestRulesKeepDeploymentsApart(t *testing.T) {
	t.Parallel()
	for _, rule := range load(t, rulesFile, inboxRulesFile, watchRulesFile) {
		switch {
		case rule.Alert == acrossDeployments:
		case strings.Contains(rule.Expr, "kube_pod_"): // their job is that of kube-state-metrics
			checkKeepsApart(t, rule.Alert, rule.Expr, []string{"cluster", "namespace", "pod"})
		default:
			checkKeepsApart(t, rule.Alert, rule.Expr, deploymentLabels())
		}
	}
}

func TestPanelsKeepDeploymentsApart(t *testing.T) {
	t.Parallel()
	for _, p := range readPanels(t) {
		for _, target := range p.Targets {
			checkKeepsApart(t, p.Title, forAllDeployments(target.Expr), deploymentLabels())
			if p.Type != "table" && !strings.Contains(target.LegendFormat, "{{cluster}} {{namespace}} {{job}}") {
				t.Errorf("%s: the legend %q does not name the deployment", p.Title, target.LegendFormat)
			}
			const chosen = `{cluster=~"$cluster", namespace=~"$namespace", job=~"$job"}`
			if strings.Count(target.Expr, chosen) != strings.Count(target.Expr, "$job") {
				t.Errorf("%s: a selector obeys only some of the variables: %s", p.Title, target.Expr)
			}
		}
	}
}

// Where the series lack a label, its variable has no values. The dashboard then works only if "All" matches the empty label.
func TestVariablesBeginWithAllDeployments(t *testing.T) {
	t.Parallel()
	variables := readDashboard(t).Templating.List
	for _, label := range deploymentLabels() {
		i := slices.IndexFunc(variables, func(v variable) bool { return v.Name == label })
		if i < 0 {
			t.Errorf("there is no variable %s", label)
			continue
		}
		v := variables[i]
		if !v.IncludeAll || v.AllValue != ".*" || v.Current.Value != "$__all" {
			t.Errorf("%+v", v)
		}
	}
}
