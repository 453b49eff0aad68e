package pump

import (
	"testing"
	"time"
)

// A smart shutdown waits for the connection. TestPollsShareAConnection shows on a real server that the leader closes it.
func TestPollConnectionOutlastsAPauseButNotTwoSeconds(t *testing.T) {
	t.Parallel()
	c := pollConn{usedAt: time.Now()}
	if c.idle(c.usedAt.Add(commitPace)) {
		t.Error("each poll logs in")
	}
	if !c.idle(c.usedAt.Add(2 * time.Second)) {
		t.Error("the connection is still open after 2 s")
	}
}
