package checkup

import (
	"context"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/setup/fit"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// checkPredecessor checks whether relay would publish as the job did that has published the outbox so far. It compares
// that job's last messages with their rows, and does nothing once a relay has led.
func (s *inspection) checkPredecessor(ctx context.Context, cfg slot.Config, nats NATS, o DoctorOptions) (c fit.Comparison) {
	// Either nothing is set up yet, or neither the stored set-up nor the stream's newest message shows a leader.
	beforeFirstLeader := s.seen.Fresh(cfg) || o.NeverLed && !s.seen.Streamed
	if !beforeFirstLeader {
		return c
	}
	messages := s.predecessorMessages(ctx, nats)
	err := s.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		c = fit.ComparePredecessor(ctx, conn, cfg, s.Slot.Layout, s.seen, messages)
		return ctx.Err() // the comparison returns no error, so a timeout shows only here
	})
	if err != nil {
		c.Findings.Unknown("body", "due times and the job's messages were not checked: %s", err)
	}
	return c
}

// predecessorMessages returns the last messages that have an event id and are not from a relay, newest first.
func (s *inspection) predecessorMessages(ctx context.Context, nats NATS) (messages []fit.Published) {
	bySequence := map[uint64]stream.Message{}
	for _, m := range s.lastMessages(ctx, nats) {
		if m.EventID != "" && !m.FromRelay() {
			bySequence[m.Sequence] = m
		}
	}
	for _, sequence := range slices.Backward(slices.Sorted(maps.Keys(bySequence))) {
		m := bySequence[sequence]
		fromSource := s.stream.Sources && !stream.Covered(s.stream.Subjects, m.Subject)
		messages = append(messages, fit.Published{
			Sequence: sequence, ID: m.EventID, Subject: m.Subject, Body: m.Payload,
			Renamed: s.stream.SubjectTransform || fromSource,
		})
	}
	return messages
}

// lastMessages returns what it can read of the stream's tail, on any subject. In a shared stream the job's messages can
// be older than that, so it adds the newest one under relay's subjects, and under each of the stream's.
func (s *inspection) lastMessages(ctx context.Context, nats NATS) (messages []stream.Message) {
	if s.newest != nil {
		messages = append(messages, *s.newest)
	}
	if nats.Stream == nil || nats.Stream.Messages == 0 || nats.TailErr != nil {
		return messages
	}
	ctx, cancel := s.forNATS(ctx)
	defer cancel()
	reader := &stream.Reader{Conn: s.nc, Domain: nats.Domain, Stream: *nats.Stream, Subjects: ">"}
	if tail, err := readTail(ctx, reader, outbox.Origin{Slot: s.Slot.Slot}); err == nil {
		messages = append(messages, tail.others...)
	}
	subjects := nats.Stream.Subjects
	for _, subject := range subjects[:min(len(subjects), tailMessages)] {
		reader.Subjects = subject
		if m, err := reader.Last(ctx); err == nil {
			messages = append(messages, m)
		}
	}
	return messages
}

// preferJobSubjects puts the way to the job's subjects before each offer to widen the stream, which would leave the
// job's consumers without events.
func (r *DoctorReport) preferJobSubjects(l finding.List) finding.List {
	for i, f := range l {
		widens := f.Code == finding.StreamSubjects || f.Code == finding.StreamSubjectsPartial
		if widens && r.jobSubjectFix != "" {
			l[i].Fix = r.jobSubjectFix + "\n" + f.Fix
		}
	}
	return l
}
