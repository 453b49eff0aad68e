package slot

import (
	"strings"
	"testing"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
)

// A printed command with one --table would leave the other tables out.
func TestFixForAPartitionKeepsTheOtherTables(t *testing.T) {
	t.Parallel()
	s := healthy()
	s.Tables[0].Published = false
	s.Tables[0].ViaParent = "public.parent"
	fix := func(cfg Config) string {
		for _, f := range s.Findings(cfg) {
			if f.Code == finding.PartitionUnderParent {
				return f.Fix
			}
		}
		return ""
	}
	if got := fix(testConfig); got != "relay run --table public.parent" {
		t.Errorf("one table: %s", got)
	}
	several := testConfig
	several.Tables = []outbox.Table{testConfig.Tables[0], {Schema: "billing", Name: "outbox"}}
	if got := fix(several); !strings.HasSuffix(got, "keep the other tables: --table public.parent") {
		t.Errorf("two tables: %s", got)
	}
}
