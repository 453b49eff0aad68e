package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
)

// serverFault is a fault that meets all services. It lasts for about the given time.
type serverFault struct {
	name string
	do   func(context.Context, time.Duration) error
}

// troubleServers causes one fault after the other in the servers, while each service has its own faults.
func (m *market) troubleServers(ctx context.Context, random *rand.Rand, every time.Duration, end time.Time) error {
	for calm(ctx, random, every, end) {
		f := m.drawServerFault(random)
		long := between(random, 500*time.Millisecond, 3*time.Second)
		m.diary.Info("a fault begins", "fault", f.name)
		if err := f.do(ctx, long); err != nil {
			return fmt.Errorf("%s: %w", f.name, err)
		}
		m.diary.Info("a fault ends", "fault", f.name)
	}
	return nil
}

func (m *market) drawServerFault(random *rand.Rand) serverFault {
	faults := []serverFault{
		{"a fast restart of PostgreSQL", m.postgresRestart(sandbox.Fast)},
		{"an immediate restart of PostgreSQL", m.postgresRestart(sandbox.Immediate)},
		{"a restart of NATS", m.restartBroker},
		{"a lock on the effects", m.lockEffects},
	}
	if m.standby == nil {
		return oneOf(random, faults...)
	}
	// A stall by itself is there to meet the faults of the services.
	stall := m.duringStall(serverFault{"a pause", pause})
	f := oneOf(random, faults...)
	return oneOf(random, f, m.duringStall(f), m.duringStall(f), stall, stall)
}

// duringStall returns a fault that stops the standby's replay, so that every commit waits, and then causes f.
func (m *market) duringStall(f serverFault) serverFault {
	do := func(ctx context.Context, long time.Duration) error {
		if _, err := m.standby.Exec(ctx, `SELECT pg_wal_replay_pause()`); err != nil {
			return err
		}
		sleep(ctx, 500*time.Millisecond) // the services begin their next commits
		if err := f.do(ctx, long); err != nil {
			return err
		}
		_, err := m.standby.Exec(ctx, `SELECT pg_wal_replay_resume()`)
		return err
	}
	return serverFault{f.name + " while the standby stalls", do}
}

// postgresRestart returns a fault that ends when the services can reach the database again.
func (m *market) postgresRestart(mode sandbox.StopMode) func(context.Context, time.Duration) error {
	return func(ctx context.Context, long time.Duration) error {
		defer m.absences.begin(allServices)()
		stopping, cancel := context.WithTimeout(ctx, sandbox.Stretch(time.Minute))
		defer cancel()
		if err := m.pg.Stop(stopping, mode); err != nil {
			return err
		}
		sleep(ctx, long/3) // the stop and the start take time, too
		if err := m.pg.Start(ctx); err != nil {
			return err
		}
		m.db.Reset()
		return persist(ctx, "the services can reach the database", func() error { return m.pingAsService(ctx) })
	}
}

func (m *market) pingAsService(ctx context.Context) error {
	conn, err := pgx.Connect(ctx, m.servicesURL)
	if err != nil {
		return err
	}
	return errors.Join(conn.Ping(ctx), conn.Close(ctx))
}

func (m *market) restartBroker(ctx context.Context, long time.Duration) error {
	node := m.broker.nodes[0]
	if err := node.Stop(ctx); err != nil {
		return err
	}
	sleep(ctx, long)
	return node.Start(ctx)
}

// lockEffects blocks the handlers like a migration. If a slow or frozen handler keeps it from getting the lock in time,
// it has blocked the others all the same, because they queue behind its request.
func (m *market) lockEffects(ctx context.Context, long time.Duration) error {
	end := time.Now().Add(long)
	err := pgx.BeginFunc(ctx, m.db, func(tx pgx.Tx) error {
		lock := fmt.Sprintf(`SET LOCAL lock_timeout = %d; LOCK effects IN SHARE MODE`, long.Milliseconds())
		if _, err := tx.Exec(ctx, lock); err != nil {
			return err
		}
		return pause(ctx, time.Until(end))
	})
	const lockTimeout = "55P03"
	if sqlState(err) == lockTimeout {
		return nil
	}
	return err
}
