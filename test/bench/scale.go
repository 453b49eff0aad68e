package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/relay/relay/internal/sandbox"
)

// usualLargePayload is the bytes of an event in a large outbox, unless --payload is given.
const usualLargePayload = 1000

// withLargeOutbox calls f like withRelay, but with larger rows and more writers, and on servers of its own: f may crash PostgreSQL.
func withLargeOutbox(ctx context.Context, cfg config, setup setup, f func(*lane) error, flags ...string) (err error) {
	cfg.pg, cfg.nats, cfg.payload, cfg.writers = "", "", cfg.largePayload, largeWriters
	s, err := startServers(ctx, cfg, map[string]string{"shared_buffers": "1GB", "max_wal_size": "4GB"})
	if err != nil {
		return err
	}
	defer closing(ctx, &err, s.close)
	return withRelay(ctx, s, cfg, setup, f, flags...)
}

// measureScale measures what relay does unattended, with a column for each size and for an empty outbox.
func measureScale(ctx context.Context, _ *servers, cfg config) (*table, error) {
	cfg.perTx = 1000
	stream, keeps := []string{"--duplicate-window=10s"}, "every message"
	if cfg.maxAge > 0 {
		stream, keeps = append(stream, "--max-age="+cfg.maxAge.String()), "messages for "+cfg.maxAge.String()
	}
	t := &table{Caption: fmt.Sprintf("Delivered rows of %d bytes from %d writers, a sweep at %d MB/s, and a gap of %d events; "+
		"the stream keeps %s; %s for each fault.", cfg.largePayload, largeWriters, cfg.sweepMB, recoveryGap, keeps, cfg.turnsText())}
	for _, rows := range append(slices.Clone(cfg.sizes), 0) {
		name := fmt.Sprint(rows, " rows")
		t.columns = append(t.columns, column{name, 1})
		for _, setup := range cfg.andRelease(setup{label: "relay"}) {
			setup.stream = stream
			err := withLargeOutbox(ctx, cfg, setup, func(l *lane) error {
				return (&scaleTrial{lane: l, table: t, column: name, rows: rows, committed: 1}).run(ctx) // one is of withRelay
			}, auditOff)
			if err != nil {
				return nil, fmt.Errorf("%s, %s: %w", setup.label, name, err)
			}
		}
	}
	return t, nil
}

// scaleTrial fills one column of the part scale for one relay.
type scaleTrial struct {
	*lane
	table     *table
	column    string
	rows      int // to begin with
	committed int // events so far
}

// note logs the figure, too, because a large column takes many minutes.
func (s *scaleTrial) note(row string, f figure) {
	fmt.Fprintf(os.Stderr, "%s, %s, load %.1f: %s: %.2f\n", s.label, s.column, loadAverage(), row, f)
	s.table.setFor(s.setup, row, s.column, f)
}

// noteIfFull is for a figure that says nothing about an empty outbox.
func (s *scaleTrial) noteIfFull(row string, f figure) {
	if s.rows > 0 {
		s.note(row, f)
	}
}

func (s *scaleTrial) run(ctx context.Context) error {
	return inOrder(
		func() error { return s.grow(ctx) },
		func() error { return s.sweep(ctx) },
		func() error { return s.age(ctx) },
		func() error { return s.stopRelay(ctx) },
		func() error { return s.recoverFromFaults(ctx) },
		func() error { return s.startRelay(ctx, auditOff) }, // for withRelay to stop
		func() error { return s.deliverOne(ctx) },
	)
}

// grow has the relay deliver the rows. The writer stays at most two steps ahead, so that the slot retains little WAL.
func (s *scaleTrial) grow(ctx context.Context) error {
	const step = 100_000
	for left := s.rows; left > 0; left -= step {
		n, before := min(left, step), s.committed
		s.committed += n
		if err := errors.Join(s.interleave(ctx, n), s.awaitSequence(ctx, before)); err != nil {
			return err
		}
	}
	if err := s.awaitSequence(ctx, s.committed); err != nil {
		return err
	}
	_, err := s.conn.Exec(ctx, "VACUUM (ANALYZE)") // freezing would write the whole table into the WAL
	return err
}

// awaitSequence waits until the stream has reached a sequence. It fails if the stream has stored more than was committed.
func (s *scaleTrial) awaitSequence(ctx context.Context, sequence int) error {
	return sandbox.Until(ctx, auditPatience, fmt.Sprint("the stream has stored ", sequence, " events"), func() (bool, error) {
		info, err := s.into.Info(ctx)
		if err != nil {
			return false, err
		}
		stored := int(info.State.LastSeq)
		if stored > s.committed || !s.relay.Running() {
			return false, fmt.Errorf("the stream has stored %d of %d events: %s", stored, s.committed, s.relay.Tail())
		}
		return stored >= sequence, nil
	})
}

func (s *scaleTrial) deliverOne(ctx context.Context) error {
	s.committed++
	if _, err := s.conn.Exec(ctx, s.insert("1", "1")); err != nil {
		return err
	}
	return s.awaitSequence(ctx, s.committed)
}

// sweep has a new leader compare all rows at the configured rate. Its horizon is the sign of a clean result. The time counts
// from the relay's start, and the size is that of the table without its indexes.
func (s *scaleTrial) sweep(ctx context.Context) error {
	var size figure
	err := inOrder(
		func() error { return s.conn.QueryRow(ctx, "SELECT pg_relation_size('outbox')::float8").Scan(&size) },
		func() error { return s.restart(ctx, fmt.Sprint(s.cfg.sweepMB, "MB")) },
	)
	if err != nil {
		return err
	}
	began, due := time.Now(), size/1e6/figure(s.cfg.sweepMB)
	var temporary figure
	stop := s.beside(ctx, func(ctx context.Context) {
		for pause(ctx, 50*time.Millisecond) == nil {
			temporary = max(temporary, temporaryMB(s.relay.PID()))
		}
	})
	err = sandbox.Until(ctx, auditPatience+10*time.Duration(due)*time.Second, "the audit has stored a horizon", func() (yes bool, err error) {
		if !s.relay.Running() {
			return false, errors.New(s.relay.Tail())
		}
		err = s.conn.QueryRow(ctx, "SELECT EXISTS (SELECT FROM relay_state.slots WHERE section = 'horizon' AND value ? 'xmin')").Scan(&yes)
		return yes, errors.Join(err, pause(ctx, 250*time.Millisecond))
	})
	stop()
	usage, errUsage := s.relay.Usage()
	s.noteIfFull("sweep: time, of the table's size divided by the rate", figure(time.Since(began).Seconds())/due)
	s.noteIfFull("sweep: relay's CPU seconds", figure(usage.CPU.Seconds()))
	s.noteIfFull("sweep: peak MB of temporary files", temporary)
	s.noteIfFull("sweep: peak MiB of memory", mebibytes(usage.PeakRSSBytes))
	return errors.Join(err, errUsage)
}

// age lets a slow flow follow the fill, because a recovery compares the last seconds' rows, of which the fill has made far more
// than an application would.
func (s *scaleTrial) age(ctx context.Context) error {
	const rate, events = 10, 300
	var after storage
	s.committed += events
	err := inOrder(
		func() error { return s.write(ctx, load{rate, 1}, events) },
		func() error { return s.awaitSequence(ctx, s.committed) },
		func() (err error) { after, err = s.storage(ctx); return err },
	)
	if err != nil {
		return err
	}
	info, err := s.into.Info(ctx)
	if err != nil {
		return err
	}
	s.noteIfFull("bytes an event: table and indexes", after.table/figure(s.committed))
	s.noteIfFull("bytes an event: ledger", after.ledger/figure(s.committed))
	s.noteIfFull("bytes an event: stream", figure(info.State.Bytes)/figure(info.State.Msgs))
	return nil
}
