package slot

import (
	"testing"

	"github.com/jackc/pglogrepl"
)

func TestReachedIgnoresPageHeaders(t *testing.T) {
	t.Parallel()
	const page = pglogrepl.LSN(0x2000000)
	for end, want := range map[pglogrepl.LSN]bool{page - 8: true, page: true, page + 24: true, page + 40: true, page + 48: false} {
		if got := Reached(page, end); got != want {
			t.Errorf("Reached(%s, %s) = %t", page, end, got)
		}
	}
}
