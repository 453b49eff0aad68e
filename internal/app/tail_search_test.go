package app

import (
	"io"
	"testing"
	"time"
)

// No test can wait for a day, so this one asks where the search begins.
func TestTailSearchesADayByDefault(t *testing.T) {
	t.Parallel()
	var search tail
	search.cfg.Last = tailLast
	earliest := time.Now().Add(-24 * time.Hour)
	(&app{stderr: io.Discard, reader: &reader{}}).beginSearch(&search)
	latest := time.Now().Add(-24 * time.Hour)
	if start := search.cfg; start.Since.Before(earliest) || start.Since.After(latest) || start.Last != 0 {
		t.Errorf("%+v", start)
	}
}
