package human

import "testing"

func TestCompleteLeavesExplainAlone(t *testing.T) {
	t.Parallel()
	const fix = "relay explain filter_narrowed"
	if got := Complete(fix, []Flag{{Name: "stream", Value: "OUTBOX"}}); got != fix {
		t.Errorf("got %q", got)
	}
}
