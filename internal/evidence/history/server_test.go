package history

import "testing"

func TestBufferedReceipts(t *testing.T) {
	promoted := Server{Timeline: "2", Started: at(0), Recovered: 500, Resumed: 500}
	restored := Server{Timeline: "1", Started: at(110), Resumed: 500}
	for name, c := range map[string]struct {
		Server
		Commit
		lacks bool
	}{
		"the standby has replayed it":    {promoted, Commit{"1", 400, at(90)}, false},
		"the standby had not":            {promoted, Commit{"1", 600, at(105)}, true},
		"its timeline is not known":      {promoted, Commit{"", 600, at(105)}, false},
		"committed after the promotion":  {promoted, Commit{"2", 600, at(115)}, false},
		"the backup has it":              {restored, Commit{"1", 400, at(90)}, false},
		"the backup is older":            {restored, Commit{"1", 600, at(105)}, true},
		"committed after the start":      {restored, Commit{"1", 600, at(115)}, false},
		"a repair's has no time of this": {restored, Commit{"1", 600, 0}, false},
	} {
		if got := c.Lacks(c.Commit); got != c.lacks {
			t.Errorf("%s: %t", name, got)
		}
	}
}

func TestEra(t *testing.T) {
	era := Server{Started: 1000, Recovered: 0x500}.Era(0x300, 42)
	if want := (Era{Name: "1000 0/500 0/300 42", LSN: 0x500, Started: 1000}); era != want { // the name is stored
		t.Errorf("got %+v, want %+v", era, want)
	}
	era.Through = 10
	for name, c := range map[string]struct {
		sequence uint64
		Commit
		another bool
	}{
		"a new event gets an old sequence": {9, Commit{LSN: 0x600, At: 1001}, true},
		"it was stored twice in this era":  {11, Commit{LSN: 0x600, At: 1001}, false},
		"replayed from before a promotion": {9, Commit{LSN: 0x400, At: 1001}, false},
		"replayed from before a restart":   {9, Commit{LSN: 0x600, At: 999}, false},
	} {
		if got := era.Precedes(c.sequence, c.Commit); got != c.another {
			t.Errorf("%s: %t", name, got)
		}
	}
}
