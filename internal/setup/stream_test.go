package setup

import (
	"testing"
	"time"

	"github.com/relay/relay/internal/text/human"
)

func TestRestore(t *testing.T) {
	t.Parallel()
	for want, s := range map[string]StreamSettings{
		"relay setup":                {Replicas: 1, Discard: "new", DuplicateWindow: 2 * time.Minute},
		"relay setup --max-age 1m0s": {MaxAge: time.Minute, DuplicateWindow: time.Minute},
		"relay setup --replicas 3\nnats stream edit A --max-msgs 5 --max-msgs-per-subject 6 --max-msg-size 7 --discard old": {
			Name: "A", Replicas: 3, MaxMsgs: 5, MaxMsgsPerSubject: 6, MaxMsgSize: 7, Discard: "old",
		},
	} {
		want = human.Commented(want, human.LostStream)
		if got := s.Restore(s.Name, "outbox.{topic}"); got != want {
			t.Errorf("%+v: got %q, want %q", s, got, want)
		}
	}
}
