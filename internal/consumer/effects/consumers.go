package effects

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/stream"
)

// consumersOf returns a report with a balance for each name under which the stream's JetStream consumers keep records,
// before any message is judged. It also finds the consumers without records (Others), the services without a consumer
// (Gone), and each balance's missing partitions and expired messages. Without any balance it returns an error.
func consumersOf(ctx context.Context, reader *stream.Reader, db *Database, o Options) (*Report, error) {
	all, err := reader.ListConsumers(ctx)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(all, func(a, b stream.Consumer) int { return cmp.Compare(a.Name, b.Name) })
	// Two pages of the list can have the same consumer.
	all = slices.CompactFunc(all, func(a, b stream.Consumer) bool { return a.Name == b.Name })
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
	if c.Unavailable { // this fails the whole check, so the watcher is blind for all consumers of the stream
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
	b := r.balance(name)
	if start != nil {
		c.AssumeStart(start.At)
		b.hasStart = true
	}
	b.add(c, history, first)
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
	b := newBalance(name)
	r.Consumers = append(r.Consumers, b)
	return b
}

func newBalance(name string) *Balance {
	b := &Balance{Name: name, Counts: map[State]uint64{}, Examples: map[State][]string{}, LostBySubject: map[string]uint64{}, Misfits: []string{}}
	for _, state := range States() {
		b.Counts[state] = 0
	}
	return b
}

// add adds a JetStream consumer to the balance, with the filters and earlier names of its history h. It raises
// b.Expired to the number of messages that may have left the stream before this consumer had them. first is the
// stream's first sequence.
//
// A record under an earlier name counts only for a service that has kept its JetStream consumer under a new Name. The
// service itself never reads such a record, so an event that is delivered to it again takes effect again.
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
