package inbox

import (
	"context"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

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
	if d.collidesWith(stored) { // the claim is of another event
		_, claimed = r.claims[d.qualifiedID()]
	}
	return Duplicate, claimed
}

func (r *runner) consumerInfo(ctx context.Context) (*jetstream.ConsumerInfo, error) {
	return r.Consumer.Info(ctx)
}

func (r *runner) recorded(ctx context.Context, events []*delivery) (map[*delivery]Outcome, error) {
	outcomes := map[*delivery]Outcome{}
	if len(events) == 0 {
		return outcomes, nil
	}
	found, err := r.readRecords(ctx, events)
	if err != nil {
		if ctx.Err() == nil { // the workers are paused, so nobody else tells of it
			r.repeatedLog().Warn("the database does not tell which events are done, so the consumer keeps waiting", "reason", err)
		}
		return nil, err
	}
	for _, d := range events {
		if outcome, finished := found.outcomeOf(d); finished {
			outcomes[d] = outcome
		}
	}
	return outcomes, nil
}

// readRecords reads inbox_held before processed_events, because that is the way in which an event moves.
func (r *runner) readRecords(ctx context.Context, events []*delivery) (found records, err error) {
	var ids []string
	for _, d := range events {
		ids = append(ids, d.recordID())
		if d.mayCollide() {
			ids = append(ids, inboxrow.Text(d.qualifiedID()))
		}
	}
	found.held = map[heldKey]bool{}
	statements := &pgx.Batch{}
	claimsQuery := bareClaimsSelect
	if r.extended {
		claimsQuery = fingerprintSelect
		statements.Queue(heldSelect, r.Name, ids).Query(func(rows pgx.Rows) error {
			keys, err := pgx.CollectRows(rows, pgx.RowToStructByPos[heldKey])
			for _, key := range keys {
				found.held[key] = true
			}
			return err
		})
	}
	statements.Queue(claimsQuery, r.Name, ids).Query(func(rows pgx.Rows) (err error) {
		found.claims, err = scanFingerprints(rows)
		return err
	})
	err = r.transact(ctx, statements, nil)
	return found, err
}

func (r *runner) dismiss(ctx context.Context, recorded map[*delivery]Outcome) {
	for d, outcome := range recorded {
		r.Observe(d.Message, outcome)
	}
	r.ack(ctx, slices.Collect(maps.Keys(recorded)))
}
