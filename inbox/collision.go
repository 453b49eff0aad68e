package inbox

import (
	"context"
	"encoding/binary"
	"fmt"
	"hash/fnv"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/outbox"
)

// collisionError means that an event has the id of a different event that the consumer has processed.
type collisionError struct {
	id         string
	substitute string // the event_id of its dead letter
	sameSource bool
}

func (e *collisionError) Error() string {
	if e.sameSource {
		return fmt.Sprintf("the id %q has come again with other content: retry this event if the ids have begun again, "+
			"and discard it if its row was changed and sent again; "+
			"a retry applies such a row twice, and can come after later events", e.id)
	}
	return fmt.Sprintf("another source has issued the id %q for a different event: give each source a Name of its own, or ids that are UUIDs; "+
		"a retry handles this one as an event of its own, possibly after later events", e.id)
}

// fingerprint is stored in processed_events as three big-endian numbers.
type fingerprint struct {
	Source    uint64 // hash of slot and cluster
	Content   uint64 // hash of aggregate and payload
	Committed int64  // in microseconds; 0 if a repair has sent the event, which does not know
}

// collides reports whether two messages with one id are different events of two sources. The same event can come from
// another slot, with the same content and time of commit.
func (f fingerprint) collides(other fingerprint) bool {
	timed := f.Committed != 0 && other.Committed != 0
	otherCommit := timed && f.Committed != other.Committed
	return f.Source != other.Source && (f.Content != other.Content || otherCommit)
}

// reissues reports whether a message is a new event, to which its source has given the serial id of a stored one. A row
// that is inserted again keeps its content. A repair's copy, which has no time, can be of a row that was updated.
func (f fingerprint) reissues(stored fingerprint) bool {
	otherCommit := f.Committed != 0 && f.Committed != stored.Committed
	return f.Source == stored.Source && f.Content != stored.Content && otherCommit
}

// mayCollide reports whether the event needs a fingerprint. Only a relay tells the source of a message.
func (d *delivery) mayCollide() bool { return d.Position != "" && inboxrow.MayCollide(d.ID) }

func (d *delivery) origin() outbox.Origin {
	origin, _, _ := outbox.ParsePosition(d.Position) // all that are malformed count as one source
	return origin
}

// ownFingerprint returns what tells the event from another one with the same id: its source, its content and the time
// of its commit. That time stays 0, for unknown, if a repair has sent the event.
func (d *delivery) ownFingerprint() fingerprint {
	f := fingerprint{
		Source:  hashOf([]byte(inboxrow.Source(d.origin()))),
		Content: hashOf([]byte(d.AggregateID), d.Data),
	}
	if d.Header.Get(outbox.HeaderRepaired) == "" && !d.CommittedAt.IsZero() {
		f.Committed = d.CommittedAt.UnixMicro()
	}
	return f
}

// collisionWith returns the collision if the claim of the event's id, which has this fingerprint, is that of a different
// event, and otherwise nil. The zero value stands for no fingerprint.
func (d *delivery) collisionWith(stored fingerprint) *collisionError {
	if !d.mayCollide() || stored == (fingerprint{}) {
		return nil
	}
	own := d.ownFingerprint()
	switch {
	case own.collides(stored):
		return &collisionError{id: d.ID, substitute: d.qualifiedID()}
	case inboxrow.IsSerial(d.ID) && own.reissues(stored):
		return &collisionError{id: d.ID, substitute: d.reissuedID(), sameSource: true}
	}
	return nil
}

// qualifiedID returns the event_id under which the event is set aside if another source has used its id.
func (d *delivery) qualifiedID() string { return inboxrow.Qualified(d.ID, d.origin()) }

// reissuedID returns the event_id under which the event is set aside if its own source has used its id.
func (d *delivery) reissuedID() string {
	return inboxrow.Reissued(d.ID, d.origin(), d.ownFingerprint().Content)
}

// fingerprint returns the value of the column, nil if the event needs none.
func (d *delivery) fingerprint() []byte {
	if !d.mayCollide() {
		return nil
	}
	stored, _ := binary.Append(nil, binary.BigEndian, d.ownFingerprint()) // a struct of numbers has no error
	return stored
}

func hashOf(parts ...[]byte) uint64 {
	h := fnv.New64a()
	for _, part := range parts {
		_, _ = h.Write(part)
		_, _ = h.Write([]byte{0})
	}
	return h.Sum64()
}

const (
	fingerprintSelect = `SELECT event_id::text, fingerprint FROM processed_events WHERE consumer = $1 AND event_id = ANY ($2::text[])`
	// bareClaimsSelect replaces it for tables without that column.
	bareClaimsSelect = `SELECT event_id::text, NULL::bytea FROM processed_events WHERE consumer = $1 AND event_id = ANY ($2::text[])`
)

// checkCollisions checks that events whose ids are in processed_events really are duplicates, by comparing their
// fingerprints with the stored ones. It returns a *collisionError for the first event whose id belongs to a different
// event.
func checkCollisions(ctx context.Context, tx pgx.Tx, consumer string, processed []*delivery) error {
	if len(processed) == 0 {
		return nil
	}
	var ids []string
	for _, d := range processed {
		ids = append(ids, d.ID)
	}
	rows, err := tx.Query(ctx, fingerprintSelect, consumer, ids)
	if err != nil {
		return err
	}
	storedByID, err := scanFingerprints(rows) // a collision among the rows that were read counts before an error
	for _, d := range processed {
		if collision := d.collisionWith(storedByID[d.ID]); collision != nil {
			return collision
		}
	}
	return err
}

// scanFingerprints reads the rows of fingerprintSelect, and returns the fingerprint of each claim by event id. After an
// error it also returns those that it has read so far.
func scanFingerprints(rows pgx.Rows) (map[string]fingerprint, error) {
	var id string
	var stored []byte
	byID := map[string]fingerprint{}
	_, err := pgx.ForEachRow(rows, []any{&id, &stored}, func() error {
		var f fingerprint
		_, _ = binary.Decode(stored, binary.BigEndian, &f) // it stays zero for Once and earlier versions, which store none
		byID[id] = f
		return nil
	})
	return byID, err
}
