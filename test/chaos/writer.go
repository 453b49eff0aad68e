package main

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
)

const writers = 4

// load plays the application: its writers continue until they are stopped, whatever happens to their database.
type load struct {
	url     string
	rate    int                              // events a second, for all writers together; they catch up after an outage
	longest time.Duration                    // for which the slow writer keeps a transaction open
	padded  bool                             // some transactions exceed the least logical_decoding_work_mem
	failed  func(began time.Time, err error) // is told of each transaction that fails, concurrently

	began  time.Time
	acked  atomic.Int64 // committed events
	pause  atomic.Bool  // the writers must disconnect: a smart shutdown waits for its clients
	idle   atomic.Int32 // writers that have disconnected
	all    sync.WaitGroup
	cancel context.CancelFunc
}

func (l *load) start(ctx context.Context, seed uint64) {
	ctx, l.cancel = context.WithCancel(ctx)
	l.began = time.Now()
	for i := range writers {
		rng := rand.New(rand.NewPCG(seed, uint64(i)+1)) //nolint:gosec // repeatable on purpose
		l.all.Go(func() { l.writer(ctx, rng, i == 0) })
	}
}

func (l *load) stop() {
	l.cancel()
	l.all.Wait()
}

// writer writes on one connection after the other. It continues after errors, because faults cause them: the record
// of the commits shows what has committed.
func (l *load) writer(ctx context.Context, rng *rand.Rand, slow bool) {
	for ctx.Err() == nil {
		if l.pause.Load() {
			l.idle.Add(1)
			for l.pause.Load() && sleep(ctx, pollEvery) {
			}
			l.idle.Add(-1)
			continue
		}
		conn, err := pgx.Connect(ctx, l.url)
		if err != nil {
			sleep(ctx, 100*time.Millisecond)
			continue
		}
		for err == nil && ctx.Err() == nil && !l.pause.Load() {
			began := time.Now()
			if err = l.transaction(ctx, conn, rng, slow); err != nil && ctx.Err() == nil {
				l.failed(began, err)
				sleep(ctx, pollEvery)
			}
		}
		_ = conn.Close(context.WithoutCancel(ctx)) // the connection may be broken
	}
}

var errRollback = errors.New("rolled back on purpose")

// transaction writes 1 to 200 events in one transaction, mostly few. Some transactions are rolled back, in part or as a
// whole. The slow writer sometimes keeps a transaction open, so that others overtake it.
func (l *load) transaction(ctx context.Context, conn *pgx.Conn, rng *rand.Rand, slow bool) error {
	n := 1 + rng.IntN(4)
	if rng.IntN(40) == 0 {
		n = 1 + rng.IntN(200)
	}
	// A cancelled COMMIT could take effect after stop has returned, behind the LSN that the final check waits for.
	err := pgx.BeginFunc(context.WithoutCancel(ctx), conn, func(tx pgx.Tx) error {
		first := n
		if rng.IntN(5) == 0 {
			first = n / 2
		}
		if err := insert(ctx, tx, rng, first); err != nil {
			return err
		}
		if first < n {
			err := pgx.BeginFunc(ctx, tx, func(savepoint pgx.Tx) error {
				err := insert(ctx, savepoint, rng, 1)
				if err == nil && l.padded && rng.IntN(50) == 0 { // rarely, since the leader then stops streaming
					err = l.pad(ctx, savepoint, rng)
				}
				return cmp.Or(err, errRollback)
			})
			if !errors.Is(err, errRollback) {
				return err
			}
			if err := pgx.BeginFunc(ctx, tx, func(kept pgx.Tx) error { return insert(ctx, kept, rng, n-first) }); err != nil {
				return err
			}
		}
		if err := l.pad(ctx, tx, rng); err != nil {
			return err
		}
		if slow && rng.IntN(10) == 0 {
			sleep(ctx, between(rng, 0, l.longest))
		}
		if rng.IntN(10) == 0 {
			return errRollback
		}
		return nil
	})
	switch {
	case errors.Is(err, errRollback):
		return nil
	case err != nil:
		return err
	}
	due := time.Duration(l.acked.Add(int64(n))) * time.Second / time.Duration(l.rate)
	if rng.IntN(50) != 0 { // otherwise a burst
		sleep(ctx, due-time.Since(l.began))
	}
	return nil
}

// pad sometimes makes PostgreSQL stream the transaction so far, by a logical message that no reader asks for.
func (l *load) pad(ctx context.Context, tx pgx.Tx, rng *rand.Rand) (err error) {
	if l.padded && rng.IntN(5) == 0 {
		_, err = tx.Exec(ctx, `SELECT pg_logical_emit_message(true, 'pad', repeat('x', 70000))`)
	}
	return err
}

// hugeBytes limits the largest payloads. Most payloads are tiny.
const hugeBytes = 400 << 10

// insert writes n events with one statement, because round trips would limit the rate.
func insert(ctx context.Context, tx pgx.Tx, rng *rand.Rand, n int) error {
	ids, fill := make([]string, n), make([]int32, n)
	for i := range n {
		id, err := uuid.NewV7()
		if err != nil {
			return err
		}
		ids[i] = id.String()
		switch rng.IntN(200) {
		case 0:
			fill[i] = rng.Int32N(hugeBytes)
		case 1, 2, 3, 4, 5, 6, 7, 8:
			fill[i] = rng.Int32N(4 << 10)
		}
	}
	_, err := tx.Exec(ctx, `INSERT INTO outbox (id, topic, payload, aggregate_id)
		SELECT id, 'order.placed', jsonb_build_object('fill', repeat('x', fill)), left(id::text, 2)
		FROM unnest($1::uuid[], $2::int[]) AS e(id, fill)`, ids, fill)
	return err
}
