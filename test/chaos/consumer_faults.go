package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"
)

// These select from pg_stat_activity the sessions of service $1, and those of them that are committing.
const (
	serviceSessions = ` FROM pg_stat_activity WHERE split_part(application_name, ' ', 1) = $1`
	serviceCommits  = serviceSessions + ` AND state = 'active' AND query ~* '(^|; )commit$'`
)

// serviceFault is a fault of one service. It leaves all replicas running.
type serviceFault struct {
	name string
	do   func(context.Context, *service) error
}

// trouble causes one fault after the other in a service.
func (m *market) trouble(ctx context.Context, s *service, random *rand.Rand, every time.Duration, end time.Time) error {
	for calm(ctx, random, every, end) {
		if err := s.checkRunning(); err != nil {
			return err
		}
		f := m.drawServiceFault(s, random, end)
		s.faults++
		m.diary.Info("a fault begins", "fault", f.name, "consumer", s.Name)
		if err := f.do(ctx, s); err != nil {
			return fmt.Errorf("%s in %s: %w", f.name, s.Name, err)
		}
		m.diary.Info("a fault ends", "fault", f.name, "consumer", s.Name)
	}
	return nil
}

// calm waits for the time of the next fault, and reports whether there is one before the end.
func calm(ctx context.Context, random *rand.Rand, every time.Duration, end time.Time) bool {
	d := between(random, 0, 2*every)
	return d < time.Until(end) && sleep(ctx, d)
}

// drawServiceFault gives a spared service mostly deployments. An event gets a crash note only from its third delivery
// on, so it takes several stops in a row to leave one behind.
func (m *market) drawServiceFault(s *service, random *rand.Rand, end time.Time) serviceFault {
	i := random.IntN(s.Replicas)
	frozen := min(between(random, 0, 12*time.Second), time.Until(end))
	var (
		roll   = serviceFault{"a deployment", m.roll}
		cancel = serviceFault{"cancelled commits", m.cancelCommits}
		cut    = serviceFault{"terminated sessions", m.terminateSessions}
		kill   = serviceFault{"a kill", func(ctx context.Context, s *service) error { return m.kill(ctx, s, i) }}
		freeze = serviceFault{"a freeze", func(ctx context.Context, s *service) error {
			return m.freeze(ctx, s, i, frozen)
		}}
	)
	if s.Spared {
		return oneOf(random, roll, roll, roll, roll, cancel, cut)
	}
	return oneOf(random, roll, cancel, cut, kill, freeze)
}

func (m *market) kill(ctx context.Context, s *service, i int) error {
	if err := m.awaitCommit(ctx, s); err != nil {
		return err
	}
	defer m.absences.begin(s.Name)()
	m.diary.Info("a replica gets SIGKILL", "consumer", s.Name, "process", s.processes[i].PID())
	return m.restart(ctx, s, i)
}

func (m *market) freeze(ctx context.Context, s *service, i int, long time.Duration) error {
	if err := m.awaitCommit(ctx, s); err != nil {
		return err
	}
	defer m.absences.begin(s.Name)()
	p := s.processes[i]
	m.diary.Info("a replica gets SIGSTOP", "consumer", s.Name, "process", p.PID())
	if err := p.Freeze(ctx); err != nil {
		return err
	}
	sleep(ctx, long)
	return p.Thaw()
}

func (m *market) terminateSessions(ctx context.Context, s *service) error {
	if err := m.awaitCommit(ctx, s); err != nil {
		return err
	}
	defer m.absences.begin(s.Name)()
	_, err := m.db.Exec(ctx, `SELECT pg_terminate_backend(pid)`+serviceSessions, s.Name)
	return m.unlessRestart(err)
}

// cancelCommits is a job against slow queries, which for a moment cancels each commit of a service that it sees.
func (m *market) cancelCommits(ctx context.Context, s *service) error {
	for range 20 {
		cancelled, err := m.db.Exec(ctx, `SELECT pg_cancel_backend(pid)`+serviceCommits, s.Name)
		if err != nil {
			return m.unlessRestart(err)
		}
		if cancelled.RowsAffected() > 0 {
			m.diary.Info("commits are cancelled", "consumer", s.Name, "commits", cancelled.RowsAffected())
		}
		sleep(ctx, pollEvery)
	}
	return nil
}

// awaitCommit delays a fault until the service is committing. It gives up soon, because the service may be idle, or its
// commits too fast to be seen.
func (m *market) awaitCommit(ctx context.Context, s *service) error {
	for range 20 {
		var committing bool
		err := m.db.QueryRow(ctx, `SELECT count(*) > 0`+serviceCommits, s.Name).Scan(&committing)
		if err != nil || committing {
			return m.unlessRestart(err)
		}
		sleep(ctx, pollEvery)
	}
	return nil
}
