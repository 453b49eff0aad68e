package effects

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/inboxrow"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// ErrNoConsumer means that there is nothing to compare.
var ErrNoConsumer = errors.New("no such consumer of the stream has records in this database")

const (
	chunk    = 2000 // messages in memory for each consumer
	examples = 100  // of lost and of unknown events
)

// Options choose what to compare.
type Options struct {
	Only      string            // the name of one consumer; "": all that have records
	Names     map[string]string // by JetStream consumer, where the database does not tell
	Horizon   *Horizon          // replaces what the database tells
	Redeliver bool              // hand the lost events to the consumer again
	Progress  func(done, of uint64)
}

// Report is the result for a stream.
type Report struct {
	Consumers []*Balance
	Others    []string // the JetStream consumers that have no records in the database
}

// Balance counts the messages of the stream that are meant for one consumer. Its keys are stable.
type Balance struct {
	Name        string             `json:"name"`        // in the inbox's tables
	Durables    []string           `json:"durables"`    // its JetStream consumers
	Counts      map[State]uint64   `json:"counts"`      // handled, dead, discarded, waiting, pruned, unknown and lost
	Examples    map[State][]string `json:"examples"`    // ids of at most 100 lost and 100 unknown events
	Expired     uint64             `json:"expired"`     // messages that left the stream before their delivery; with a filter, at most so many
	Redelivered uint64             `json:"redelivered"` // of the lost, by inbox redeliver

	readers  []stream.Consumer
	pending  []stream.Message
	possible *Horizon // asked once: it takes a scan of the records
}

// Faulty reports whether an effect is missing, or may be.
func (b *Balance) Faulty() bool { return b.Counts[Lost]+b.Counts[Unknown]+b.Expired > 0 }

// Faulty reports whether any consumer's balance is.
func (r *Report) Faulty() bool { return slices.ContainsFunc(r.Consumers, (*Balance).Faulty) }

// Reconcile reads the stream once, and looks its messages up in the consumers' database.
func Reconcile(ctx context.Context, cfg servers.Config, conn *pgx.Conn, o Options) (report *Report, err error) {
	db, err := Open(ctx, conn, cfg.Stream)
	if err != nil {
		return nil, err
	}
	var failed error // which WithNATS would take for one of the stream
	err = cfg.WithNATS(ctx, func(ctx context.Context, nc *nats.Conn) error {
		state, err := stream.Inspect(ctx, nc, cfg.NATS.JSDomain, cfg.Stream)
		if err == nil {
			report, failed = reconcile(ctx, &stream.Reader{Conn: nc, Domain: cfg.NATS.JSDomain, Stream: state, Subjects: ">"}, db, o)
		}
		return err
	})
	return report, cmp.Or(err, failed)
}

func reconcile(ctx context.Context, reader *stream.Reader, db *Database, o Options) (*Report, error) {
	report, err := consumersOf(ctx, reader, db, o)
	if err != nil {
		return nil, err
	}
	first, last := reader.Stream.FirstSeq, reader.Stream.LastSeq
	var failed error
	if reader.Stream.Messages > 0 {
		err = reader.Scan(ctx, first, last, func(m stream.Message) bool {
			for _, b := range report.Consumers {
				if meant, _ := b.progress(&m); meant {
					b.pending = append(b.pending, m)
				}
				if len(b.pending) == chunk && failed == nil {
					failed = b.settle(ctx, reader, db, o)
					o.Progress(m.Sequence-first, last-first)
				}
			}
			return failed == nil
		})
	}
	err = cmp.Or(failed, err)
	for _, b := range report.Consumers {
		if err == nil {
			err = b.settle(ctx, reader, db, o)
		}
	}
	return report, err
}

// consumersOf groups the stream's consumers by the names under which they keep their records.
func consumersOf(ctx context.Context, reader *stream.Reader, db *Database, o Options) (*Report, error) {
	all, err := reader.Consumers(ctx)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(all, func(a, b stream.Consumer) int { return cmp.Compare(a.Name, b.Name) })
	report := &Report{}
	for _, c := range all {
		name, err := db.NameOf(ctx, c.Name)
		if c.Name == o.Only { // its records may all be lost
			name = cmp.Or(name, c.Name)
		}
		name = cmp.Or(o.Names[c.Name], name)
		switch {
		case err != nil:
			return nil, fmt.Errorf("look for the records of consumer %q: %w", c.Name, err)
		case name == "":
			report.Others = append(report.Others, c.Name)
		case o.Only != "" && name != o.Only:
		case c.Unavailable:
			return nil, fmt.Errorf("consumer %q is unavailable: its servers do not answer", c.Name)
		default:
			b := report.balance(name)
			b.Durables, b.readers, b.Expired = append(b.Durables, c.Name), append(b.readers, c), max(b.Expired, c.Expired)
		}
	}
	if len(report.Consumers) == 0 {
		return nil, ErrNoConsumer
	}
	for _, b := range report.Consumers {
		recorded, err := db.expired(ctx, b.Name)
		if err != nil {
			return nil, fmt.Errorf("read inbox_expired: %w", err)
		}
		b.Expired += recorded
	}
	return report, nil
}

func (r *Report) balance(name string) *Balance {
	if i := slices.IndexFunc(r.Consumers, func(b *Balance) bool { return b.Name == name }); i >= 0 {
		return r.Consumers[i]
	}
	b := &Balance{Name: name, Counts: map[State]uint64{}, Examples: map[State][]string{}}
	for _, state := range States() {
		b.Counts[state] = 0
	}
	r.Consumers = append(r.Consumers, b)
	return b
}

// progress reports whether one of the consumer's JetStream consumers gets a message, and whether one has acked it.
func (b *Balance) progress(m *stream.Message) (meant, acked bool) {
	for i := range b.readers {
		p := b.readers[i].Progress(m)
		if p == stream.OtherSubject || p == stream.BeganLater || b.readers[i].MayHaveSkipped(m) {
			continue
		}
		meant = true
		if p == stream.Done {
			return true, true
		}
	}
	return meant, false
}

// settle counts the pending messages.
func (b *Balance) settle(ctx context.Context, reader *stream.Reader, db *Database, o Options) error {
	records, err := db.Records(ctx, b.Name, b.pending)
	if err != nil {
		return err
	}
	var horizon *Horizon // read after the records, since Prune raises it before it deletes
	var lost []uint64
	for i := range b.pending {
		m, state := &b.pending[i], records[i].State
		if state == "" {
			if horizon == nil {
				if horizon, err = b.horizon(ctx, db, o); err != nil {
					return fmt.Errorf("find how far consumer %q has pruned: %w", b.Name, err)
				}
			}
			_, acked := b.progress(m)
			state = judge(records[i], acked, m, *horizon)
		}
		b.Counts[state]++
		if (state == Lost || state == Unknown) && len(b.Examples[state]) < examples {
			b.Examples[state] = append(b.Examples[state], cmp.Or(m.EventID, db.unnamedID(m)))
		}
		if state == Lost && o.Redeliver {
			lost = append(lost, m.Sequence)
		}
	}
	b.pending = b.pending[:0]
	return b.redeliver(ctx, reader, db, lost)
}

func (b *Balance) horizon(ctx context.Context, db *Database, o Options) (*Horizon, error) {
	if o.Horizon != nil {
		return o.Horizon, nil
	}
	h, err := db.recordedHorizon(ctx, b.Name)
	if err != nil || h.Certain {
		return &h, err
	}
	if b.possible == nil {
		h, err = db.possibleHorizon(ctx, b.Name)
		b.possible = &h
	}
	return b.possible, err
}

// redeliver copies messages into inbox_dead, where the running service finds them. Unlike a reset of the JetStream consumer,
// that works with every server and start position, and cannot reach an event whose record was pruned.
func (b *Balance) redeliver(ctx context.Context, reader *stream.Reader, db *Database, sequences []uint64) error {
	if len(sequences) == 0 {
		return nil
	}
	var copied uint64
	err := pgx.BeginFunc(ctx, db.conn, func(tx pgx.Tx) error {
		for _, sequence := range sequences {
			m, err := reader.At(ctx, sequence)
			if err != nil {
				return fmt.Errorf("message %d: %w", sequence, err)
			}
			number, _ := strconv.ParseInt(m.Header.Get(outbox.HeaderSequence), 10, 64) // malformed: none
			tag, err := tx.Exec(ctx, requeueInsert, b.Name, cmp.Or(plainID(&m), db.unnamedID(&m)), db.stream, m.Sequence, inboxrow.Text(m.Subject),
				inboxrow.Headers(m.Header), append([]byte{}, m.Payload...), inboxrow.Text(m.AggregateID), number)
			if err != nil {
				return fmt.Errorf("message %d: %w", sequence, err)
			}
			copied += uint64(tag.RowsAffected())
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("redeliver to consumer %q, after %d events: %w", b.Name, b.Redelivered, err)
	}
	b.Redelivered += copied
	return nil
}
