package effects

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// ErrNoConsumer means that there is nothing to compare.
var ErrNoConsumer = errors.New("no such consumer of the stream has records in this database")

const (
	chunk    = 2000 // messages in memory for each consumer
	examples = 100  // of lost and of unknown events
	subjects = 100  // whose lost events are counted apart
)

// Options choose what to compare.
type Options struct {
	Only      string            // the name of one consumer; "": all that have records
	Names     map[string]string // by JetStream consumer, where the database does not tell
	Horizon   *Horizon          // replaces what the database tells
	Redeliver bool              // hand the lost events to the consumer again, and discard the rolled-back ones
	Through   uint64            // but none after this sequence; 0: all
	Subject   string            // the template that the consumers must fit; "": any
	Progress  func(done, of uint64)

	// Transaction is asked once about each message, in the order of the stream.
	Transaction func(*stream.Message) Transaction
}

// mayChange reports whether a message is to be redelivered or discarded, if it needs that.
func (o Options) mayChange(m *stream.Message) bool {
	return o.Redeliver && (o.Through == 0 || m.Sequence <= o.Through)
}

// Report is the result for a stream.
type Report struct {
	Consumers []*Balance
	Others    []string // the JetStream consumers that have no records in the database
	Gone      []string // the registered services that have no JetStream consumer
}

// Balance counts the messages of the stream that are meant for one consumer. Its keys are stable.
type Balance struct {
	Name        string             `json:"name"`        // in the inbox's tables
	Durables    []string           `json:"durables"`    // its JetStream consumers
	Counts      map[State]uint64   `json:"counts"`      // handled, dead, discarded, waiting, filtered, pruned, rolled_back, unknown and lost
	Examples    map[State][]string `json:"examples"`    // ids of at most 100 lost and 100 unknown events
	Expired     uint64             `json:"expired"`     // messages that left the stream before they were handled; at most so many
	Redelivered uint64             `json:"redelivered"` // of the lost, by inbox redeliver

	LostBySubject map[string]uint64 `json:"lost_by_subject"` // for at most 100 subjects
	FilterUnknown uint64            `json:"filter_unknown"`  // of the lost, those that an unrecorded earlier filter may have left out
	Misfits       []string          `json:"misfits"`         // why its filters or partitions do not fit relay's subject
	LastToChange  uint64            `json:"-"`               // the highest sequence of a lost or rolled-back event

	BeforeStart       uint64   `json:"before_start"`       // messages before the consumer's start, which are not judged
	MissingPartitions []string `json:"missing_partitions"` // JetStream consumers that are gone, whose messages are not judged

	RolledBackAt []string `json:"rolled_back_at"` // the values for --rolled-back; none if there are more than 100
	WithoutRow   uint64   `json:"without_row"`    // of the lost, those for which verify has found no row
	Discarded    uint64   `json:"discarded"`      // of the rolled back, by inbox redeliver

	names            []string         // Name, and those that it had before
	hasStart         bool             // inbox.Serve has recorded its start
	readers          []*durable       // its JetStream consumers
	pending          []stream.Message // up to a chunk that take has kept, and that settle has yet to look up
	transactions     []Transaction    // one for each pending message
	rolledBackRanges rangeFinder      // collects RolledBackAt
	possible         *Horizon         // the result of possibleHorizon, which scans the records; nil until it is needed

	serialOrigins map[outbox.Origin]bool // of the messages with serial ids
}

// durable is one of the JetStream consumers of a balance.
type durable struct {
	stream.Consumer
	filters filterCursor
}

// Faulty reports whether an effect is missing, or may be.
func (b *Balance) Faulty() bool {
	return b.Counts[Lost]+b.Counts[Unknown]+b.Expired > 0 || len(b.Misfits) > 0
}

// Faulty reports whether any consumer's balance is.
func (r *Report) Faulty() bool { return slices.ContainsFunc(r.Consumers, (*Balance).Faulty) }

// Reconcile reads the stream once, and looks its messages up in the consumers' database.
func Reconcile(ctx context.Context, cfg servers.Config, conn *pgx.Conn, o Options) (report *Report, err error) {
	db, err := Open(ctx, conn, cfg.Stream)
	if err != nil {
		return nil, err
	}
	var reconcileErr error // not returned to WithNATS, which would take an error of the database for one of the stream
	natsErr := cfg.WithNATS(ctx, func(ctx context.Context, nc *nats.Conn) error {
		state, err := stream.Inspect(ctx, nc, cfg.NATS.JSDomain, cfg.Stream)
		if err != nil {
			return err
		}
		reader := &stream.Reader{Conn: nc, Domain: cfg.NATS.JSDomain, Stream: state, Subjects: ">"}
		report, reconcileErr = reconcile(ctx, reader, db, cfg.Slot.Slot, o)
		return nil
	})
	return report, cmp.Or(natsErr, reconcileErr)
}

// reconcile finds the consumers, scans the stream for their messages, and settles those that are still pending after
// the scan. If scanning or settling fails, it returns the report so far with the error.
func reconcile(ctx context.Context, reader *stream.Reader, db *Database, slot string, o Options) (*Report, error) {
	report, err := consumersOf(ctx, reader, db, o)
	if err != nil {
		return nil, err
	}
	for _, b := range report.Consumers {
		b.findMisfits(ctx, reader, slot, o.Subject)
	}
	err = report.scan(ctx, reader, db, o)
	for _, b := range report.Consumers {
		if err == nil {
			err = b.settle(ctx, reader, db, o)
		}
		if err == nil {
			err = b.countReissued(ctx, db)
		}
		b.RolledBackAt = b.rolledBackRanges.texts()
	}
	return report, err
}

// scan hands each message of the stream to every balance, and settles a balance whenever a chunk of its messages is
// pending.
func (r *Report) scan(ctx context.Context, reader *stream.Reader, db *Database, o Options) error {
	if reader.Stream.Messages == 0 {
		return nil
	}
	first, last := reader.Stream.FirstSeq, reader.Stream.LastSeq
	var settleErr error
	scanErr := reader.Scan(ctx, first, last, func(m stream.Message) (goOn bool) {
		transaction := o.Transaction(&m)
		for _, b := range r.Consumers {
			b.take(&m, transaction)
			if len(b.pending) == chunk && settleErr == nil {
				settleErr = b.settle(ctx, reader, db, o)
				o.Progress(m.Sequence-first, last-first)
			}
		}
		return settleErr == nil
	})
	return cmp.Or(settleErr, scanErr)
}
