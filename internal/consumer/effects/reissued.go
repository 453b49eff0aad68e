package effects

import (
	"context"
	"fmt"

	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// reissuedSelect counts the dead letters named by inboxrow.Reissued, without and with a request for a retry.
const reissuedSelect = `SELECT count(*) FILTER (WHERE attempts >= 0), count(*) FILTER (WHERE attempts < 0) FROM inbox_dead
	WHERE consumer = ANY ($1::text[]) AND substring(event_id FROM '^[0-9]+ from (\S+) [0-9a-f]{16}$') = ANY ($2::text[])`

// noteSource remembers the source of a message whose id can be reissued.
func (b *Balance) noteSource(m *stream.Message) {
	if !m.FromRelay() || !inboxrow.IsSerial(m.EventID) {
		return
	}
	if b.serialOrigins == nil {
		b.serialOrigins = map[outbox.Origin]bool{}
	}
	b.serialOrigins[m.Origin] = true
}

// countReissued corrects the counts for the events that were set aside because their ids had begun again. Their names
// have the hash of a payload, which the scan does not read, so it has found the claims of their ids' first events.
//
// So a discarded one counts as handled, and a dead letter that outlasts its message counts in place of a handled
// message. relay trace shows the record of the id's first event.
func (b *Balance) countReissued(ctx context.Context, db *Database) error {
	if len(b.serialOrigins) == 0 {
		return nil
	}
	var sources []string
	for origin := range b.serialOrigins {
		sources = append(sources, inboxrow.Source(origin))
	}
	var dead, asked uint64
	if err := db.conn.QueryRow(ctx, reissuedSelect, b.names, sources).Scan(&dead, &asked); err != nil {
		return fmt.Errorf("count the dead letters of consumer %q: %w", b.Name, err)
	}
	b.recount(Dead, dead)
	b.recount(Waiting, asked)
	return nil
}

// recount gives up to n handled messages another state. A dead letter can outlast its message.
func (b *Balance) recount(state State, n uint64) {
	n = min(n, b.Counts[Handled])
	b.Counts[Handled] -= n
	b.Counts[state] += n
}
