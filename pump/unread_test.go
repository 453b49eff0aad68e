package pump

import (
	"testing"
	"time"

	"github.com/jackc/pglogrepl"
)

func TestUnread(t *testing.T) {
	t.Parallel()
	const page = 1000 * walPage
	for name, checks := range map[string][]struct {
		flushed, read pglogrepl.LSN
		since         int // the number of the check, from 1; 0: nothing is overdue
	}{
		"keeps up":        {{10, 8, 0}, {20, 18, 0}, {20, 20, 0}},
		"stands still":    {{10, 8, 0}, {10, 8, 1}, {30, 8, 1}, {40, 30, 0}},
		"moves slowly":    {{10, 1, 0}, {20, 5, 1}, {30, 10, 2}, {40, 25, 3}},
		"inside a record": {{page, page - 80, 0}, {page, page - 80, 0}},
		"whole pages":     {{page, 8, 0}, {2 * page, 8, 1}},
		"shorter WAL":     {{50, 8, 0}, {20, 20, 0}, {20, 20, 0}},
	} {
		var u unread
		at := func(check int) time.Time { return time.Time{}.Add(time.Duration(check) * checkEvery) }
		for i, c := range checks {
			u.sample(c.flushed, at(i+1))
			u.read(c.read)
			if got := u.overdue().at; !got.Equal(at(c.since)) {
				t.Errorf("%s, check %d: overdue since %s, want %s", name, i+1, got, at(c.since))
			}
		}
	}
}

func TestUnreadIsBounded(t *testing.T) {
	t.Parallel()
	var u unread
	for i := range int64(3 * maxEnds) {
		u.sample(pglogrepl.LSN(i+1), time.Unix(i, 0))
	}
	if len(u.ends) > maxEnds || u.overdue().at.Unix() != 0 {
		t.Errorf("%d samples, overdue since %s", len(u.ends), u.overdue().at)
	}
}
