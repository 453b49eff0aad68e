package delivery

import (
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

const (
	fallsBack   = "reconnecting without streaming"
	maxPrepared = 4

	// bulkSQL makes a transaction large enough to be streamed.
	bulkSQL = `INSERT INTO neighbour SELECT 'x' FROM generate_series(1, 10000)`
	// oversizedSQL writes 70 events of 500 kB, more than relay holds.
	oversizedSQL = `INSERT INTO outbox (id, topic, payload)
		SELECT ` + fixture.IDSQL + `, 'large', to_jsonb(repeat('x', 500000)) FROM generate_series($1::int, $1 + 69) i`
)

// streamingPostgres starts a server that streams even small transactions. Major 0 is the installed one.
func streamingPostgres(t *testing.T, major int) *sandbox.Postgres {
	t.Helper()
	return harness.PostgresOf(t, major, map[string]string{
		"logical_decoding_work_mem": "64kB", "max_prepared_transactions": strconv.Itoa(maxPrepared),
	})
}

// streamingWorld has such a server, and a table that is not published.
func streamingWorld(t *testing.T) (w *harness.World, write func()) {
	t.Helper()
	w = harness.New(t, harness.Config{Postgres: streamingPostgres(t, sandbox.PG(t).Major()), Stream: harness.Window100ms})
	return w, fixture.Neighbours(w)
}

// streamed counts the messages of protocol 2 on their way to the relays.
type streamed struct{ blocks, rows, commits, aborts atomic.Int64 }

func watchStreaming(w *harness.World) *streamed {
	seen, inBlock := &streamed{}, map[int]bool{}
	w.PGProxy.OnPg(func(m sandbox.PgMessage) sandbox.Action {
		switch m.Pgoutput {
		case 'S', 'E':
			if inBlock[m.Connection] = m.Pgoutput == 'S'; m.Pgoutput == 'E' {
				seen.blocks.Add(1)
			}
		case 'I':
			if inBlock[m.Connection] {
				seen.rows.Add(1)
			}
		case 'c':
			seen.commits.Add(1)
		case 'A':
			seen.aborts.Add(1)
		}
		return sandbox.Forward
	})
	return seen
}
