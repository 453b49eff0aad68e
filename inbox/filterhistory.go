package inbox

import (
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/consumer/inboxdb"
	"github.com/relay/relay/internal/consumer/inboxrow"
)

// JetStream keeps a consumer's position when its filter changes, and forgets the former filter. So Run records the
// filters and names in inbox_consumers, by which relay verify tells a lost event from one that was never meant for the
// consumer.
const (
	consumerInsert = `INSERT INTO inbox_consumers AS c (stream, durable, consumer) VALUES ($1, $2, $3)
		ON CONFLICT (stream, durable) DO UPDATE SET consumer = excluded.consumer WHERE c.consumer <> excluded.consumer`
	// A consumer that has processed events already may have pruned them without a record.
	horizonBegin = `INSERT INTO inbox_horizons (consumer) SELECT $1::text
		WHERE NOT EXISTS (SELECT FROM processed_events WHERE consumer = $1) AND $2 ON CONFLICT DO NOTHING`

	historyBegin  = `INSERT INTO inbox_consumers (stream, durable, consumer) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING`
	historySelect = `SELECT consumer, history FROM inbox_consumers WHERE stream = $1 AND durable = $2`
	historyUpdate = `UPDATE inbox_consumers SET history = $3::text::jsonb
		WHERE stream = $1 AND durable = $2 AND history IS DISTINCT FROM $3::text::jsonb`
)

// observation is what a replica has seen of a consumer while it had one filter.
type observation struct {
	first, last *jetstream.ConsumerInfo
	caughtUp    uint64 // as in inboxrow.History
}

func subjectsOf(info *jetstream.ConsumerInfo) []string { return filterOf(info.Config) }

func positionOf(info *jetstream.ConsumerInfo) inboxrow.Position {
	return inboxrow.Position{Sequence: info.Delivered.Stream, At: info.TimeStamp}
}

func sameFilter(a, b *jetstream.ConsumerInfo) bool { return slices.Equal(subjectsOf(a), subjectsOf(b)) }

// addTo adds the observation to a history. It adds the first position with each call, because a restore of the database
// can have removed that.
func (o observation) addTo(h *inboxrow.History) {
	if len(h.Filters) == 0 && o.first.Delivered.Consumer == 0 { // no earlier filter has let anything through
		h.Filters = []inboxrow.Filter{{Subjects: subjectsOf(o.first)}}
	}
	for _, info := range []*jetstream.ConsumerInfo{o.first, o.last} {
		h.AddPosition(subjectsOf(info), positionOf(info))
	}
	h.CaughtUp = max(h.CaughtUp, o.caughtUp)
}

// register records in inbox_consumers which JetStream consumers the service reads, and their present filters, and
// stores each one's history in s.sources. For a service that has processed nothing yet, it also records in
// inbox_horizons that nothing was pruned.
func (s *service) register(ctx context.Context) error {
	var seen []observation
	statements := &pgx.Batch{}
	unused := true // no consumer's ack floor has moved yet
	for _, from := range s.sources {
		seen = append(seen, observation{first: from.info, last: from.info})
		statements.Queue(consumerInsert, from.info.Stream, from.info.Name, s.Name)
		unused = unused && from.info.AckFloor.Consumer == 0
	}
	statements.Queue(horizonBegin, s.Name, unused)
	// The histories are saved first: they keep the service's former name, which consumerInsert overwrites.
	histories, err := s.saveHistory(ctx, seen...)
	if err != nil {
		return err
	}
	for i, h := range histories {
		s.sources[i].history = h
	}
	return s.db.Do(ctx, statements, nil)
}

// saveHistory adds observations to the histories of their consumers in inbox_consumers, and returns the new histories
// in the same order. One transaction locks and reads the rows, and then updates them. Without the column history it
// does nothing.
func (s *service) saveHistory(ctx context.Context, seen ...observation) (histories []inboxrow.History, err error) {
	if !s.keepsHistory {
		return nil, nil
	}
	opening := &pgx.Batch{}
	updates := &pgx.Batch{} // filled while the results of opening are read
	// A replica that freezes while it has locked these rows must not keep others from starting.
	inboxdb.LimitIdle(opening, questionTimeout)
	for _, o := range seen {
		info := o.last
		opening.Queue(historyBegin, info.Stream, info.Name, s.Name)
		opening.Queue(historySelect+` FOR UPDATE`, info.Stream, info.Name).QueryRow(func(row pgx.Row) error {
			h, err := scanHistory(row, info)
			h.AddName(s.Name)
			o.addTo(&h)
			histories = append(histories, h)
			updates.Queue(historyUpdate, info.Stream, info.Name, h.String())
			return err
		})
	}
	err = s.db.Do(ctx, opening, func(tx pgx.Tx) error { return tx.SendBatch(ctx, updates).Close() })
	return histories, err
}

// loadHistory returns what all replicas have recorded of a consumer.
func (s *service) loadHistory(ctx context.Context, info *jetstream.ConsumerInfo) (h inboxrow.History, err error) {
	if !s.keepsHistory {
		return h, nil
	}
	statements := &pgx.Batch{}
	statements.Queue(historySelect, info.Stream, info.Name).QueryRow(func(row pgx.Row) error {
		h, err = scanHistory(row, info)
		if errors.Is(err, pgx.ErrNoRows) { // an operator has deleted it, or a restore
			return nil
		}
		return err
	})
	err = s.db.Ask(ctx, statements)
	return h, err
}

// scanHistory reads a consumer's history from a row of historySelect. If the consumer has had deliveries, their records
// may be under the name in the column consumer, so that name is added to the history.
func scanHistory(row pgx.Row, info *jetstream.ConsumerInfo) (inboxrow.History, error) {
	var name string
	var column []byte
	err := row.Scan(&name, &column)
	h := inboxrow.ParseHistory(column, info.Created)
	if info.Delivered.Consumer > 0 { // version 0.4.0 records only the name of its last start
		h.AddName(name)
	}
	return h, err
}
