package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
)

// The connections of an application: a few, so that a slow commit does not delay the next, and more for a large outbox.
const usualWriters, largeWriters = 4, 8

// writers are connections that write at the same time.
type writers []*pgx.Conn

func (w *world) connectWriters(ctx context.Context) (all writers, err error) {
	for range w.cfg.writers {
		conn, err := pgx.Connect(ctx, w.database)
		if err != nil {
			return nil, errors.Join(err, all.close(ctx))
		}
		all = append(all, conn)
	}
	return all, nil
}

func (all writers) close(ctx context.Context) (err error) {
	for _, conn := range all {
		err = errors.Join(err, conn.Close(ctx))
	}
	return err
}

// arrivals returns how long after the start of a flow the transaction with a number is due.
type arrivals func(number int) time.Duration

func evenly(every time.Duration) arrivals {
	return func(number int) time.Duration { return time.Duration(number) * every }
}

// atRandom returns n arrivals of a Poisson process, as independent users cause them. Each call draws the same times.
func atRandom(meanGap time.Duration, n int) arrivals {
	random := rand.New(rand.NewPCG(1, 1))
	due := make([]time.Duration, n)
	for i := 1; i < n; i++ {
		due[i] = due[i-1] + time.Duration(random.ExpFloat64()*float64(meanGap))
	}
	return func(number int) time.Duration { return due[number] }
}

// pace calls write with the numbers below n, each when it is due. The connections take turns, and the first error ends all.
func (all writers) pace(ctx context.Context, due arrivals, n int, write func(context.Context, *pgx.Conn, int) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	start := time.Now()
	var done sync.WaitGroup
	for first, conn := range all {
		done.Go(func() {
			var err error
			for i := first; i < n && err == nil; i += len(all) {
				if err = pause(ctx, time.Until(start.Add(due(i)))); err == nil {
					err = write(ctx, conn, i)
				}
			}
			if err != nil {
				cancel(err)
			}
		})
	}
	done.Wait()
	return context.Cause(ctx)
}

// write commits transactions at a load's rate.
func (w *world) write(ctx context.Context, l load, transactions int) error {
	return w.commit(ctx, w.insert("1", fmt.Sprint(l.perTx)), evenly(time.Second*time.Duration(l.perTx)/time.Duration(l.rate)), transactions)
}

// commit runs a prepared statement n times.
func (w *world) commit(ctx context.Context, sql string, due arrivals, n int) (err error) {
	all, err := w.connectWriters(ctx)
	if err != nil {
		return err
	}
	defer closing(ctx, &err, all.close)
	for _, conn := range all {
		if _, err := conn.Prepare(ctx, "statement", sql); err != nil {
			return err
		}
	}
	return all.pace(ctx, due, n, func(ctx context.Context, conn *pgx.Conn, _ int) error {
		_, err := conn.Exec(ctx, "statement")
		return err
	})
}

// interleave commits events in bulk, and leaves the table as single commits in turn would: each connection fills blocks of its
// own, and created_at alternates between them.
func (w *world) interleave(ctx context.Context, events int) (err error) {
	all, err := w.connectWriters(ctx)
	if err != nil {
		return err
	}
	defer closing(ctx, &err, all.close)
	const roundEvents = 8000
	sql := fmt.Sprintf(`INSERT INTO outbox (%s, created_at)
		SELECT *, $1::timestamptz + (row_number() OVER () * %d + $2) * interval '1 microsecond' FROM (%s) events`,
		eventColumns, len(all), w.events("1", "$3::int"))
	for left := events; left > 0 && err == nil; left -= roundEvents {
		n, began := min(left, roundEvents), time.Now()
		err = all.pace(ctx, evenly(0), len(all), func(ctx context.Context, conn *pgx.Conn, i int) error {
			_, err := conn.Exec(ctx, sql, began, i, (n+i)/len(all)) // the shares add up to n
			return err
		})
	}
	return err
}
