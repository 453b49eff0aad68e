package inbox

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/consumer/inboxdb"
	"github.com/relay/relay/internal/consumer/inboxrow"
)

const heldSelect = `SELECT event_id, stream, stream_sequence FROM inbox_held WHERE consumer = $1 AND event_id = ANY ($2::text[])`

// records is what the database has of some events.
type records struct {
	held   map[heldKey]bool
	claims map[string]fingerprint // by event_id; zero for a claim without a fingerprint
}

// heldKey identifies a message in inbox_held. A copy of a held event, or another event with its id, is not held yet.
type heldKey struct {
	ID, Stream     string
	StreamSequence uint64
}

// outcomeOf reports whether the records show that a session has finished its work on a message, and how.
func (r records) outcomeOf(d *delivery) (outcome Outcome, finished bool) {
	if r.held[heldKey{d.ID, d.Stream, d.StreamSequence}] {
		return Held, true
	}
	stored, claimed := r.claims[d.recordID()]
	if collision := d.collisionWith(stored); collision != nil { // the claim is of another event
		_, claimed = r.claims[collision.substitute]
	}
	return Duplicate, claimed
}

func (s *session) consumerInfo(ctx context.Context) (*jetstream.ConsumerInfo, error) {
	return s.consumer.Info(ctx)
}

func (s *session) recorded(ctx context.Context, events []*delivery) (map[*delivery]Outcome, error) {
	found := records{held: map[heldKey]bool{}, claims: map[string]fingerprint{}}
	// The question has no deadline, which would cost it its place in the queue of a busy pool.
	slow := time.AfterFunc(questionTimeout, func() { s.warnOfNoRecords(ctx, "the question waits for a connection, a lock or a synchronous standby") })
	defer slow.Stop()
	if err := s.findRecords(ctx, events, found); err != nil {
		s.warnOfNoRecords(ctx, err.Error())
		return nil, err
	}
	outcomes := map[*delivery]Outcome{}
	for _, d := range events {
		if outcome, finished := found.outcomeOf(d); finished {
			outcomes[d] = outcome
		}
	}
	return outcomes, nil
}

// warnOfNoRecords tells why a takeover stalls. The workers are paused, so no other line would.
func (s *session) warnOfNoRecords(ctx context.Context, reason string) {
	if ctx.Err() == nil {
		s.repeatedLog().Warn("the database does not tell which events are done, so the consumer keeps waiting", "reason", reason)
	}
}

// findRecords adds the records of some events to found. The database refuses the whole question if its encoding lacks a
// character of one id. Such an id has no record, so findRecords halves the events until that one is alone.
func (s *session) findRecords(ctx context.Context, events []*delivery, found records) error {
	if len(events) == 0 {
		return nil
	}
	err := s.readRecords(ctx, events, found)
	if !unstorable(err) {
		return err
	}
	if len(events) == 1 {
		return nil
	}
	half := len(events) / 2
	if err := s.findRecords(ctx, events[:half], found); err != nil {
		return err
	}
	return s.findRecords(ctx, events[half:], found)
}

// recordIDs returns each event_id under which the event can be recorded.
func (d *delivery) recordIDs() []string {
	ids := []string{d.recordID()}
	if !d.mayCollide() {
		return ids
	}
	ids = append(ids, inboxrow.Text(d.qualifiedID()))
	if inboxrow.IsSerial(d.ID) {
		ids = append(ids, inboxrow.Text(d.reissuedID()))
	}
	return ids
}

// readRecords reads inbox_held before processed_events, because that is the way in which an event moves.
func (s *session) readRecords(ctx context.Context, events []*delivery, found records) error {
	var ids []string
	for _, d := range events {
		ids = append(ids, d.recordIDs()...)
	}
	statements := &pgx.Batch{}
	claimsQuery := bareClaimsSelect
	if s.extended {
		claimsQuery = fingerprintSelect
		statements.Queue(heldSelect, s.Name, ids).Query(func(rows pgx.Rows) error {
			keys, err := pgx.CollectRows(rows, pgx.RowToStructByPos[heldKey])
			for _, key := range keys {
				found.held[key] = true
			}
			return err
		})
	}
	statements.Queue(claimsQuery, s.Name, ids).Query(func(rows pgx.Rows) error {
		claims, err := scanFingerprints(rows)
		maps.Copy(found.claims, claims)
		return err
	})
	s.queueRenewal(statements, events) // a duplicate that is found here is acked without another transaction
	return s.transact(ctx, statements, func(tx pgx.Tx) error {
		if len(found.held) == 0 && len(found.claims) == 0 { // no ack follows
			return nil
		}
		return inboxdb.RequireStandby(ctx, tx)
	})
}

func (s *session) dismiss(ctx context.Context, recorded map[*delivery]Outcome) {
	for d, outcome := range recorded {
		s.Observe(d.Message, outcome)
	}
	s.ack(ctx, slices.Collect(maps.Keys(recorded)))
}
