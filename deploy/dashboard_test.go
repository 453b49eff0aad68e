package deploy

import (
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/promql/parser"
)

// panel has what the tests read of a Grafana panel.
type panel struct {
	ID      int
	Type    string
	Title   string
	GridPos struct{ X, Y, W, H int }
	Targets []struct {
		Expr           string
		LegendFormat   string
		Instant, Range bool
	}
	FieldConfig struct{ Defaults colouring }
}

// variable is a choice at the top of the dashboard.
type variable struct {
	Name, AllValue string
	IncludeAll     bool
	Current        struct{ Value string }
}

type dashboard struct {
	Title, UID string
	Templating struct{ List []variable }
	Panels     []panel
}

func readDashboard(t *testing.T) dashboard {
	t.Helper()
	text, err := os.ReadFile("grafana/relay.json")
	if err != nil {
		t.Fatal(err)
	}
	var board dashboard
	if err := json.Unmarshal(text, &board); err != nil {
		t.Fatal(err)
	}
	if board.Title == "" || board.UID == "" || len(board.Panels) == 0 {
		t.Fatalf("%+v", board)
	}
	return board
}

func readPanels(t *testing.T) []panel {
	t.Helper()
	return readDashboard(t).Panels
}

// forAllDeployments replaces Grafana's variables in a query.
func forAllDeployments(expr string) string {
	return strings.NewReplacer("$cluster", ".*", "$namespace", ".*", "$job", ".*", "$__rate_interval", "2m").Replace(expr)
}

// The dashboard is JSON whose questions are PromQL, its panels do not overlap, and each says what it shows.
func TestDashboard(t *testing.T) {
	t.Parallel()
	taken, ids, titles := map[[2]int]string{}, map[int]bool{}, map[string]bool{}
	for _, p := range readPanels(t) {
		if ids[p.ID] || titles[p.Title] || p.Title == "" {
			t.Errorf("panel %d %q: id or title is there twice", p.ID, p.Title)
		}
		ids[p.ID], titles[p.Title] = true, true
		for x := p.GridPos.X; x < p.GridPos.X+p.GridPos.W; x++ {
			for y := p.GridPos.Y; y < p.GridPos.Y+p.GridPos.H; y++ {
				if other, there := taken[[2]int{x, y}]; there || x >= 24 {
					t.Fatalf("panel %q lies over %q or sticks out", p.Title, other)
				}
				taken[[2]int{x, y}] = p.Title
			}
		}
		if p.Type != "row" && len(p.Targets) == 0 {
			t.Errorf("panel %q asks nothing", p.Title)
		}
		for _, target := range p.Targets {
			if _, err := parser.NewParser(parser.Options{}).ParseExpr(forAllDeployments(target.Expr)); err != nil {
				t.Errorf("panel %q: %v", p.Title, err)
			}
		}
	}
}
