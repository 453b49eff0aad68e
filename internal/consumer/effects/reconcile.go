package effects

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/consumer/inboxrow"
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
	readers          []*durable       // its JetStream consumers
	pending          []stream.Message // up to a chunk that take has kept, and that settle has yet to look up
	transactions     []Transaction    // one for each pending message
	rolledBackRanges rangeFinder      // collects RolledBackAt
	possible         *Horizon         // the result of possibleHorizon, which scans the records; nil until it is needed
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

// consumersOf returns a report with a balance for each name under which the stream's JetStream consumers keep records,
// before any message is judged. It also finds the consumers without records (Others), the services without a consumer
// (Gone), and each balance's missing partitions and expired messages. Without any balance it returns an error.
func consumersOf(ctx context.Context, reader *stream.Reader, db *Database, o Options) (*Report, error) {
	all, err := reader.Consumers(ctx)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(all, func(a, b stream.Consumer) int { return cmp.Compare(a.Name, b.Name) })
	report := &Report{}
	for _, c := range all {
		if err := report.place(ctx, db, c, o, reader.Stream.FirstSeq); err != nil {
			return nil, err
		}
	}
	report.Gone, err = db.gone(ctx, all, o.Only)
	if err != nil {
		return nil, fmt.Errorf("read inbox_consumers: %w", err)
	}
	// A service without a registered consumer can have another one, by --durable or by its records.
	report.Gone = slices.DeleteFunc(report.Gone, report.has)
	switch {
	case len(report.Consumers) == 0 && len(report.Gone) > 0:
		return nil, &GoneError{report.Gone}
	case len(report.Consumers) == 0:
		return nil, ErrNoConsumer
	}
	for _, b := range report.Consumers {
		b.MissingPartitions = b.missingPartitions(all)
		if b.Expired, err = db.expired(ctx, b.names, b.Expired, reader.Stream.FirstSeq); err != nil {
			return nil, fmt.Errorf("read inbox_expired: %w", err)
		}
	}
	return report, nil
}

// place adds a JetStream consumer to a balance, or to Others if no name is known for its records. It skips one that the
// options do not ask for. first is the stream's first sequence.
func (r *Report) place(ctx context.Context, db *Database, c stream.Consumer, o Options, first uint64) error {
	recordedName, err := db.NameOf(ctx, c.Name)
	if err != nil {
		return fmt.Errorf("look for the records of consumer %q: %w", c.Name, err)
	}
	name := cmp.Or(o.Names[c.Name], recordedName)
	if name == "" && c.Name == o.Only { // its records may all be lost
		name = c.Name
	}
	if name == "" {
		r.Others = append(r.Others, c.Name)
		return nil
	}
	if askedFor := o.Only == "" || name == o.Only; !askedFor {
		return nil
	}
	if c.Unavailable {
		return fmt.Errorf("consumer %q is unavailable: its servers do not answer", c.Name)
	}
	return r.addConsumer(ctx, db, c, name, first)
}

// addConsumer adds a JetStream consumer to the balance of the name under which it keeps its records, with the history
// and the start that the database has for it. first is the stream's first sequence.
func (r *Report) addConsumer(ctx context.Context, db *Database, c stream.Consumer, name string, first uint64) error {
	history, err := db.History(ctx, &c, name)
	if err != nil {
		return err
	}
	start, err := db.start(ctx, name)
	if err != nil {
		return err
	}
	if start != nil {
		c.AssumeStart(start.At)
	}
	r.balance(name).add(c, history, first)
	return nil
}

func (r *Report) has(name string) bool {
	return slices.ContainsFunc(r.Consumers, func(b *Balance) bool { return b.Name == name })
}

// balance returns the balance of a name, and adds an empty one if the report has none.
func (r *Report) balance(name string) *Balance {
	if i := slices.IndexFunc(r.Consumers, func(b *Balance) bool { return b.Name == name }); i >= 0 {
		return r.Consumers[i]
	}
	b := &Balance{Name: name, Counts: map[State]uint64{}, Examples: map[State][]string{}, LostBySubject: map[string]uint64{}, Misfits: []string{}}
	for _, state := range States() {
		b.Counts[state] = 0
	}
	r.Consumers = append(r.Consumers, b)
	return b
}

// add adds a JetStream consumer to the balance, with the filters and earlier names of its history h. It raises
// b.Expired to the number of messages that may have left the stream before this consumer had them. first is the
// stream's first sequence.
func (b *Balance) add(c stream.Consumer, h inboxrow.History, first uint64) {
	b.Durables = append(b.Durables, c.Name)
	b.readers = append(b.readers, &durable{c, filterCursor{present: c.Subjects(), recorded: h.Filters}})
	for _, name := range h.Names {
		if !slices.Contains(b.names, name) {
			b.names = append(b.names, name)
		}
	}
	// With a filter, c.Expired also counts the messages of other subjects. None up to h.CaughtUp was missed, so only
	// those between that sequence and the stream's first one can count.
	var sinceCaughtUp uint64
	if firstNeeded := h.CaughtUp + 1; first > firstNeeded {
		sinceCaughtUp = first - firstNeeded
	}
	b.Expired = max(b.Expired, min(c.Expired, sinceCaughtUp))
}

// findMisfits notes why the filters or partitions of the balance's JetStream consumers do not fit a subject template.
func (b *Balance) findMisfits(ctx context.Context, reader *stream.Reader, slot, subject string) {
	if subject == "" {
		return
	}
	var all []stream.Consumer
	for _, d := range b.readers {
		all = append(all, d.Consumer)
	}
	// FindCutOff marks the elements of all that are cut off, and JudgePartitions reports those marks.
	reader.FindCutOff(ctx, all, slot, subject)
	for _, f := range stream.JudgePartitions(all, subject, 0) { // only the texts matter, not the level
		b.Misfits = append(b.Misfits, f.Text)
	}
}

// take keeps a message for settle if it concerns the consumer. A message that matches a filter but precedes the
// consumer's start is only counted.
func (b *Balance) take(m *stream.Message, t Transaction) {
	switch {
	case slices.ContainsFunc(b.readers, func(d *durable) bool { return d.concerns(m) }):
		b.pending = append(b.pending, *m)
		b.transactions = append(b.transactions, t)
	case slices.ContainsFunc(b.readers, func(d *durable) bool { return d.filters.concerns(m) }):
		b.BeforeStart++
	}
}

// concerns reports whether a message can have been delivered to the consumer, or can still be.
func (d *durable) concerns(m *stream.Message) bool {
	return d.filters.concerns(m) && d.ProgressOnAnySubject(m) != stream.BeganLater && !d.MayHaveSkipped(m)
}

// progress returns the best reach of a message among the balance's JetStream consumers, that is, how surely a filter
// let it through, and whether a consumer that may have got it has acked it. It must get the messages in stream order,
// because it advances through each consumer's history of filters.
//
// The reaches rise from filtered through perhaps to meant. hasRecord means that the database has a record of m.
func (b *Balance) progress(m *stream.Message, hasRecord bool) (best reach, acked bool) {
	for _, d := range b.readers {
		if !d.concerns(m) {
			continue
		}
		r := d.filters.reach(m, hasRecord)
		passed := d.ProgressOnAnySubject(m) == stream.Done
		if r == filtered && !passed && d.Behind > 0 { // it may be in the backlog, which the present filter serves
			r = meant
		}
		best = max(best, r)
		mayHaveGot := r == perhaps || r == meant
		acked = acked || passed && mayHaveGot
	}
	return best, acked
}

// settle looks the pending messages up in the database, and counts each by its state. With Options.Redeliver it also
// discards the rolled-back events and redelivers the lost ones. If it succeeds, no message is pending afterwards.
func (b *Balance) settle(ctx context.Context, reader *stream.Reader, db *Database, o Options) error {
	records, err := db.Records(ctx, b.names, b.pending)
	if err != nil {
		return err
	}
	toRedeliver, toDiscard, err := b.countPending(ctx, db, records, o)
	if err != nil {
		return err
	}
	discarded, err := db.discardRolledBack(ctx, b.Name, toDiscard)
	if err != nil {
		return fmt.Errorf("discard the rolled-back events of consumer %q: %w", b.Name, err)
	}
	b.Discarded += discarded
	b.pending = b.pending[:0]
	b.transactions = b.transactions[:0]
	return b.redeliver(ctx, reader, db, toRedeliver)
}

// countPending finds the state of each pending message, given its record, and counts it. It returns the sequences of
// the lost messages, and the rolled-back messages, as far as the options allow changing them.
func (b *Balance) countPending(
	ctx context.Context, db *Database, records []Record, o Options,
) (toRedeliver []uint64, toDiscard []*stream.Message, err error) {
	// The horizon is read only if a message needs it, and after the records, since Prune raises it before it deletes.
	horizon := sync.OnceValues(func() (*Horizon, error) { return b.horizon(ctx, db, o) })
	for i, record := range records {
		m := &b.pending[i]
		transaction := b.transactions[i]
		if transaction != Undone {
			b.rolledBackRanges.exclude(m) // a range for --rolled-back must not cover it
		}
		reach, acked := b.progress(m, record.exists())
		var state State
		switch {
		case record.exists():
			state = record.State
		case reach == outside: // it was never meant for this consumer
			continue
		case reach == filtered:
			state = Filtered
		default:
			h, err := horizon()
			if err != nil {
				return nil, nil, fmt.Errorf("find how far consumer %q has pruned: %w", b.Name, err)
			}
			state = judge(record, acked, m, *h, transaction)
		}
		b.count(db, m, state, reach, transaction)
		if state == Lost && o.mayChange(m) {
			toRedeliver = append(toRedeliver, m.Sequence)
		}
		if state == RolledBack && o.mayChange(m) {
			toDiscard = append(toDiscard, m)
		}
	}
	return toRedeliver, toDiscard, nil
}

// count adds a message to the number of its state, and to the details on lost, unknown and rolled-back events.
func (b *Balance) count(db *Database, m *stream.Message, state State, r reach, t Transaction) {
	b.Counts[state]++
	if (state == Lost || state == Unknown) && len(b.Examples[state]) < examples {
		b.Examples[state] = append(b.Examples[state], cmp.Or(m.EventID, db.unnamedID(m)))
	}
	if state == RolledBack {
		b.LastToChange = m.Sequence
		b.rolledBackRanges.include(m)
	}
	if state == Lost {
		b.countLost(m, r, t)
	}
}

// countLost adds a lost message to the details on lost events.
func (b *Balance) countLost(m *stream.Message, r reach, t Transaction) {
	b.LastToChange = m.Sequence
	if t == NotFound {
		b.WithoutRow++
	}
	if r == perhaps {
		b.FilterUnknown++
	}
	listed := b.LostBySubject[m.Subject] > 0
	roomForMore := len(b.LostBySubject) < subjects
	if listed || roomForMore {
		b.LostBySubject[m.Subject]++
	}
}

// horizon returns how far the consumer's records may have been pruned: as the options say, or else as inbox.Prune has
// recorded, or else as far as the oldest record allows.
func (b *Balance) horizon(ctx context.Context, db *Database, o Options) (*Horizon, error) {
	if o.Horizon != nil {
		return o.Horizon, nil
	}
	h, err := db.recordedHorizon(ctx, b.names)
	if err != nil || h.Certain {
		return &h, err
	}
	if b.possible == nil {
		h, err = db.possibleHorizon(ctx, b.names)
		b.possible = &h
	}
	return b.possible, err
}

// redeliver copies messages into inbox_dead, where the running service finds them. Unlike a reset of the JetStream
// consumer, that works with every server and start position, and cannot reach an event whose record was pruned.
func (b *Balance) redeliver(ctx context.Context, reader *stream.Reader, db *Database, sequences []uint64) error {
	if len(sequences) == 0 {
		return nil
	}
	var copied uint64
	err := pgx.BeginFunc(ctx, db.conn, func(tx pgx.Tx) error {
		for _, sequence := range sequences {
			rows, err := b.copyToDead(ctx, reader, db, tx, sequence)
			if err != nil {
				return fmt.Errorf("message %d: %w", sequence, err)
			}
			copied += rows
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("redeliver to consumer %q, after %d events: %w", b.Name, b.Redelivered, err)
	}
	b.Redelivered += copied
	return nil
}

// copyToDead copies one message of the stream into inbox_dead, in tx, and returns the number of rows written.
func (b *Balance) copyToDead(
	ctx context.Context, reader *stream.Reader, db *Database, tx pgx.Tx, sequence uint64,
) (uint64, error) {
	m, err := reader.At(ctx, sequence)
	if err != nil {
		return 0, err
	}
	number, _ := strconv.ParseInt(m.Header.Get(outbox.HeaderSequence), 10, 64) // malformed: none
	id := cmp.Or(plainID(&m), db.unnamedID(&m))
	payload := append([]byte{}, m.Payload...) // nil would be NULL
	tag, err := tx.Exec(ctx, requeueInsert, b.Name, id, db.stream, m.Sequence, inboxrow.Text(m.Subject),
		inboxrow.Headers(m.Header), payload, inboxrow.Text(m.AggregateID), number)
	if err != nil {
		return 0, err
	}
	return uint64(tag.RowsAffected()), nil
}
