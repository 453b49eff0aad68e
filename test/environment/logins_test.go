package environment

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// A standby polls every second and logs in every five. Its connection does not keep a smart shutdown waiting for longer.
func TestStandbyReusesItsConnection(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := harness.OwnPostgres(t, nil)
	w := harness.New(t, harness.Config{Postgres: pg})
	harness.Leads(t, w.Start())

	var logins, mostPolls atomic.Int64
	polls := map[int]int64{} // on each connection
	proxy := harness.Proxy(t, pg.Addr())
	proxy.OnPg(func(m sandbox.PgMessage) sandbox.Action {
		if !m.ToServer && m.Type == 'K' { // BackendKeyData
			logins.Add(1)
		}
		if answersPoll(m) {
			polls[m.Connection]++
			mostPolls.Store(max(mostPolls.Load(), polls[m.Connection]))
		}
		return sandbox.Forward
	})
	w.Start("--database-url", strings.Replace(w.Database, pg.Addr(), proxy.Addr(), 1)).WaitLog("standing by: the slot is held")
	before, began := logins.Load(), time.Now()
	sandbox.WaitFor(t, harness.Limit, "three more logins", func() (bool, error) { return logins.Load() >= before+3, nil })
	// One login for each poll takes 3 s, and one for each inspection 15 s. A poll that a busy machine delays costs another.
	if took := time.Since(began); took < 7*time.Second {
		t.Errorf("the standby logged in three times in %s", took)
	}

	_ = w.Conn.Close(context.Background())
	t.Log("a smart shutdown just after a login took", harness.StopPostgres(t, pg, sandbox.Smart))
	// The shutdown waits for one connection, whose polls are a second apart. A stall can only lower their count.
	if most := mostPolls.Load(); most == 0 || most > 4 {
		t.Errorf("a connection stayed open for %d polls, want 1 to 4", most)
	}
	harness.StartPostgres(t, pg, w)
}

// answersPoll reports whether a message is the RowDescription of a standby's poll. The proxy tells only its size.
func answersPoll(m sandbox.PgMessage) bool {
	const framing, columnFields = 7, 19
	return !m.ToServer && m.Type == 'T' && m.SizeBytes == framing+len("coalesce")+columnFields
}
