package workflow_test

import (
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

func TestSetupShowsProgressOnALargeTable(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	s := newShop(t)
	s.Exec(`INSERT INTO events (topic) SELECT 'paid' FROM generate_series(1, 110000)`)
	if out := s.do("setup"+s.mapping, 0, "step=count"); !strings.Contains(out, "step=ledger") {
		t.Errorf("the listing shows no progress:\n%s", out)
	}
	s.do("verify --json", 0, `"earlier": 110000`)
}
