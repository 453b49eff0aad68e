package monitor

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/test/reference"
)

func TestReferenceOfRoutes(t *testing.T) {
	t.Parallel()
	p := reference.New(t, "HTTP routes")
	p.Text("`relay run` answers GET on `--listen` (default `"+DefaultListen+"`), [without authentication](../security.md).",
		"JSON follows the [conventions of the commands](json.md).")
	p.Table("route", "response")
	for _, r := range New(Facts{}, slog.New(slog.DiscardHandler)).routes() {
		p.Row(reference.Code(strings.TrimSuffix(r.pattern, "{$}")), r.help)
	}
	p.Elsewhere(Failure{}, "json.md", "relay status", "last_failure")
	p.Elsewhere(diagnosis.Summary{}, "json.md", "relay status", "audit")
	p.Elsewhere(finding.Finding{}, "json.md", "relay status", "reasons[]")
	p.Keys("/status", Self{}, nil)
	p.Keys("/status/history", historyReport{}, nil)
	p.Check("http.md")
}
