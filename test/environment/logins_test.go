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

// expectPromptSmartShutdown checks that the relays close their connections by themselves. It starts the server again.
func expectPromptSmartShutdown(t *testing.T, pg *sandbox.Postgres, w *harness.World) {
	t.Helper()
	_ = w.Conn.Close(context.Background())
	t.Log("a smart shutdown took", harness.StopPostgres(t, pg, sandbox.Smart))
	log, err := pg.Log()
	if err != nil {
		t.Fatal(err)
	}
	if strings.Contains(log, "idle-session timeout") {
		t.Error("a connection stayed open until the server's timeout has ended it")
	}
	harness.StartPostgres(t, pg, w)
}

// A standby polls every second on one connection, and logs in every five. Neither its connection nor the leader's
// outlasts a refused login.
func TestStandbyReusesItsConnection(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := harness.OwnPostgres(t, nil)
	w := harness.New(t, harness.Config{Postgres: pg})
	harness.Leads(t, w.Start())

	var logins, mostPolls atomic.Int64
	polls := map[int]int64{} // on each connection
	pollsSinceLogin := map[int]int{}
	proxy := harness.Proxy(t, pg.Addr())
	proxy.OnPg(func(m sandbox.PgMessage) sandbox.Action {
		if !m.ToServer && m.Type == 'K' { // BackendKeyData
			logins.Add(1)
			clear(pollsSinceLogin)
		}
		if answersPoll(m) {
			polls[m.Connection]++
			mostPolls.Store(max(mostPolls.Load(), polls[m.Connection]))
			// The polls are a second apart, and a stall can only lower their count.
			pollsSinceLogin[m.Connection]++
			if pollsSinceLogin[m.Connection] > 4 {
				t.Error("the standby goes on polling without a login, which a smart shutdown would wait for")
			}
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
	sandbox.WaitFor(t, harness.Limit, "a connection outlasts a login", func() (bool, error) { return mostPolls.Load() > 4, nil })
	expectPromptSmartShutdown(t, pg, w)
}

// answersPoll reports whether a message is the RowDescription of a standby's poll. The proxy tells only its size.
func answersPoll(m sandbox.PgMessage) bool {
	const framing, columnFields = 7, 19
	return !m.ToServer && m.Type == 'T' && m.SizeBytes == framing+len("coalesce")+columnFields
}
