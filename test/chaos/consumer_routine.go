package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"regexp"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

// A service that falls behind by the max age really loses events, which is not what this mode looks for. So the max age is well above
// a deployment, and the writer waits for the slowest service: a busy machine cannot handle every rate.
const (
	routineMaxAge = 40 * time.Second
	mostBehind    = 30 // orders

	// Orders are numbered from 1, so the sum of their last numbers counts them.
	fewestHandled = `SELECT min((SELECT coalesce(sum(sequence), 0) FROM inbox_sequences WHERE consumer = name AND aggregate_id = ANY ($2)))
		FROM unnest($1::text[]) name`
)

// chore is routine work on a service.
type chore struct {
	name string
	do   func(context.Context, *service) error
}

func (m *market) chores() []chore {
	return []chore{
		{"a rolling deployment", m.roll},
		{"one more replica", m.scaleUp},
		{"one replica less", m.scaleDown},
		{"a start beside a dump", m.startBesideDump},
		{"Prune", m.prune},
		{"verify", func(ctx context.Context, _ *service) error { return m.verify(ctx) }},
	}
}

// doRoutine draws chores while events flow: first until the quiet partitions' messages expire, and then, after a service has added a
// subject, for the given time. It fails on any alarm.
func (m *market) doRoutine(ctx context.Context, opts options, out io.Writer) (err error) {
	_, _ = fmt.Fprintf(out, "seed %d: up to %d orders a second, a max age of %s, and routine work every %s\n", opts.seed, opts.rate, m.maxAge, opts.every)
	working, stop := context.WithCancelCause(ctx)
	var writer sync.WaitGroup
	defer writer.Wait()
	defer stop(nil)
	finished := make(chan struct{})
	if err := m.awaitConsumers(ctx); err != nil {
		return err
	}
	if err := m.startWatcher(ctx); err != nil {
		return err
	}
	writer.Go(func() {
		if err := m.writeUnevenly(working, opts.rate, finished); err != nil {
			stop(err)
		}
	})
	random := rand.New(rand.NewPCG(opts.seed, 0)) //nolint:gosec // the seed fixes the work
	for _, step := range []func() error{
		func() error { return m.drawChores(working, random, opts.every, m.maxAge, out) },
		func() error { return m.addSubject(working) },
		func() error {
			return m.drawChores(working, random, opts.every, time.Duration(opts.seconds)*time.Second, out)
		},
		func() error { return m.checkQuietPartitions(working) },
	} {
		if err := step(); err != nil {
			return errors.Join(err, context.Cause(working))
		}
	}
	close(finished)
	writer.Wait()
	return errors.Join(context.Cause(working), m.judge(ctx, out), m.checkLog())
}

// drawChores does all chores in a random order, at least once, and again and again for so long.
func (m *market) drawChores(ctx context.Context, random *rand.Rand, every, long time.Duration, out io.Writer) error {
	chores := m.chores()
	for round, end := 0, time.Now().Add(long); ; round++ {
		for _, i := range random.Perm(len(chores)) {
			if round > 0 && time.Now().After(end) {
				return nil
			}
			s := m.services[random.IntN(len(m.services))]
			_, _ = fmt.Fprintf(out, "%s: %s\n", s.Name, chores[i].name)
			if err := errors.Join(chores[i].do(ctx, s), pause(ctx, time.Duration(random.Float64()*2*float64(every)))); err != nil {
				return fmt.Errorf("%s of %s: %w", chores[i].name, s.Name, err)
			}
		}
	}
}

// writeUnevenly commits an order for each of 50 aggregates, and then only for those of two partitions. Every fifth event is a refund.
func (m *market) writeUnevenly(ctx context.Context, rate int, finished <-chan struct{}) error {
	var due, busy []string
	for i := range 50 {
		if due = append(due, strconv.Itoa(i)); outbox.PartitionOf(due[i], consumerPartitions) < 2 {
			busy = append(busy, due[i])
		}
	}
	numbers, written := map[string]int{}, len(busy) // orders of busy aggregates
	for began, turns := time.Now(), 0; ; due = nil {
		var handled int
		if err := m.db.QueryRow(ctx, fewestHandled, m.names(), busy).Scan(&handled); err != nil {
			return fmt.Errorf("count the handled orders: %w", err)
		}
		for ; turns < int(time.Since(began).Seconds()*float64(rate)); turns++ {
			if written-handled < mostBehind {
				due = append(due, busy[written%len(busy)])
				written++
			}
		}
		statements := &pgx.Batch{}
		for _, aggregate := range due {
			if numbers[aggregate]++; numbers[aggregate]%4 == 0 { // without a number, which would be a gap where the filter leaves it out
				statements.Queue(`INSERT INTO outbox (topic, aggregate_id, payload) VALUES ('refund', $1, '{}')`, aggregate)
			}
			statements.Queue(`INSERT INTO outbox (topic, aggregate_id, sequence, payload) VALUES ('order', $1, $2, '{}')`, aggregate, numbers[aggregate])
		}
		if err := m.db.SendBatch(ctx, statements).Close(); err != nil {
			return fmt.Errorf("write events: %w", err)
		}
		select {
		case <-finished:
			return nil
		case <-time.After(50 * time.Millisecond):
		}
	}
}

func (m *market) scaleUp(ctx context.Context, s *service) error {
	const most = 4
	if len(s.processes) == most {
		return m.scaleDown(ctx, s)
	}
	s.processes = append(s.processes, nil)
	return m.restart(ctx, s, len(s.processes)-1)
}

func (m *market) scaleDown(ctx context.Context, s *service) error {
	if len(s.processes) == 1 {
		return m.scaleUp(ctx, s)
	}
	oldest := s.processes[0]
	s.processes = s.processes[1:]
	return errors.Join(terminate(oldest), oldest.Close())
}

// startBesideDump holds the locks of pg_dump until a new replica has run inbox.DDL, and its service has made progress.
func (m *market) startBesideDump(ctx context.Context, s *service) error {
	return pgx.BeginTxFunc(ctx, m.db, pgx.TxOptions{IsoLevel: pgx.RepeatableRead, AccessMode: pgx.ReadOnly}, func(tx pgx.Tx) error {
		var tables string
		if err := tx.QueryRow(ctx, `SELECT string_agg(quote_ident(tablename), ', ') FROM pg_tables WHERE schemaname = 'public'`).Scan(&tables); err != nil {
			return err
		}
		if _, err := tx.Exec(ctx, `LOCK `+tables+` IN ACCESS SHARE MODE`); err != nil {
			return err
		}
		return m.replace(ctx, s, 0)
	})
}

// awaitStart waits until a replica has run inbox.DDL, and its service has had an effect since.
func (m *market) awaitStart(ctx context.Context, s *service, since time.Time) error {
	return sandbox.Until(ctx, time.Minute, "the replica has started", func() (done bool, err error) {
		err = m.db.QueryRow(ctx, `SELECT EXISTS (SELECT FROM starts s, effects e WHERE s.service = $1 AND s.at > $2 AND e.service = $1 AND e.n > s.effects)`,
			s.Name, since).Scan(&done)
		return done, errors.Join(err, pause(ctx, 100*time.Millisecond))
	})
}

// prune ages the records of events that have left the stream, since Prune allows a minute for the clocks, and deletes them.
func (m *market) prune(ctx context.Context, s *service) error {
	return m.withStream(ctx, func(stream jetstream.Stream) error {
		consumer, err := stream.Consumer(ctx, s.durables()[0])
		if err != nil {
			return err
		}
		_, err = m.db.Exec(ctx, `UPDATE processed_events SET processed_at = processed_at - interval '1 hour' WHERE consumer = $1 AND processed_at < $2`,
			s.Name, stream.CachedInfo().State.FirstTime)
		if err == nil {
			_, err = inbox.Prune(ctx, inbox.PruneConfig{DB: m.db, Name: s.Name, Stream: stream, Consumer: consumer, OlderThan: m.maxAge + time.Minute})
		}
		return err
	})
}

func (m *market) withStream(ctx context.Context, do func(jetstream.Stream) error) error {
	return m.withJetStream(ctx, func(js jetstream.JetStream) error {
		stream, err := js.Stream(ctx, streamName)
		if err != nil {
			return err
		}
		return do(stream)
	})
}

func (m *market) withJetStream(ctx context.Context, do func(jetstream.JetStream) error) error {
	nc, err := nats.Connect(m.broker.url)
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	return do(js)
}

// addSubject deploys a version of the filtered service that also takes refunds. It owes those that are committed afterwards.
func (m *market) addSubject(ctx context.Context) error {
	s := m.services[len(m.services)-1]
	s.Topics = append(s.Topics, "refund")
	if err := m.roll(ctx, s); err != nil {
		return err
	}
	if _, err := m.db.Exec(ctx, `INSERT INTO excused SELECT $1, id FROM outbox WHERE topic = 'refund'`, s.Name); err != nil {
		return err
	}
	return m.verify(ctx)
}

// checkQuietPartitions makes sure that the stream has moved past a partition, which status must not report.
func (m *market) checkQuietPartitions(ctx context.Context) error {
	err := m.withStream(ctx, func(stream jetstream.Stream) error {
		if _, err := stream.GetLastMsgForSubject(ctx, "outbox.3.order"); !errors.Is(err, jetstream.ErrMsgNotFound) {
			return errors.Join(errors.New("the quiet partition's messages have not expired"), err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	// A partition has no owner for a moment after a replica has stopped, and only the consumer's database knows that it was caught up.
	var answer bytes.Buffer
	err = sandbox.Until(ctx, 10*time.Second, "status reports no consumer", func() (bool, error) {
		answer.Reset()
		app.Run(ctx, m.relayArgs("relay", "status", "--json", "--relay="), &answer, &answer, nil)
		return !bytes.Contains(answer.Bytes(), []byte(`"consumer_`)), nil
	})
	if err != nil {
		return fmt.Errorf("%w:\n%s", err, &answer)
	}
	return nil
}

// checkLog finds errors, and handovers that were taken for crashes.
func (m *market) checkLog() error {
	text, err := os.ReadFile(m.log.Name())
	if alarms := regexp.MustCompile(`(?m)^.*(ERROR|when a process ended).*$`).FindAll(text, 5); alarms != nil {
		return fmt.Errorf("the log has alarms:\n%s", bytes.Join(alarms, []byte("\n")))
	}
	return err
}
