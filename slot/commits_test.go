package slot

import (
	"testing"

	"github.com/jackc/pglogrepl"
)

func TestReplicated(t *testing.T) {
	t.Parallel()
	senders := []sender{{"a", 30}, {"b", 20}, {"async", 40}, {"hidden", 0}}
	for names, want := range map[string]pglogrepl.LSN{
		"": 0, "gone": 0, "hidden": 0, "B": 20, "any 1 (a, b)": 30, "2(a,b)": 20, `FIRST 2 ("a", gone)`: 0, "ANY 2 (*)": 30,
	} {
		if got := replicated(names, senders); got != want {
			t.Errorf("%q: %d, want %d", names, got, want)
		}
	}
}
