package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/relay/relay/internal/sandbox"
)

// service is the replicas of one kind. Its faults come one after the other, so it belongs to one goroutine at a time.
type service struct {
	serviceKind
	processes []*sandbox.Process
	faults    int
}

func (m *market) startService(ctx context.Context, kind serviceKind) error {
	s := &service{serviceKind: kind, processes: make([]*sandbox.Process, kind.Replicas)}
	m.services = append(m.services, s)
	m.closers = append(m.closers, s.close)
	return m.startReplicas(ctx, s)
}

func (m *market) startReplicas(ctx context.Context, services ...*service) error {
	for _, s := range services {
		for i := range s.processes {
			if err := m.restart(ctx, s, i); err != nil {
				return fmt.Errorf("start %s: %w", s.Name, err)
			}
		}
	}
	return nil
}

func (m *market) awaitConsumers(ctx context.Context) error {
	return sandbox.Until(ctx, time.Minute, "all services have started", func() (done bool, err error) {
		err = m.db.QueryRow(ctx, `SELECT count(DISTINCT consumer) = $1 FROM inbox_consumers`, len(m.services)).Scan(&done)
		return done, err
	})
}

// restart starts a replica in place i, and kills the one that is still there.
func (m *market) restart(ctx context.Context, s *service, i int) error {
	if p := s.processes[i]; p != nil {
		if err := p.Close(); err != nil {
			return err
		}
	}
	kind, err := json.Marshal(s.serviceKind)
	if err != nil {
		return err
	}
	s.processes[i], err = m.child(ctx, consumerKind, []string{string(kind), m.servicesURL, m.broker.url})
	return err
}

// roll replaces one replica after the other, like a deployment.
func (m *market) roll(ctx context.Context, s *service) error {
	for i := range s.processes {
		if err := m.replace(ctx, s, i); err != nil {
			return err
		}
	}
	return nil
}

func (m *market) replace(ctx context.Context, s *service, i int) error {
	if err := m.stopReplica(s, i); err != nil {
		return err
	}
	stopped := time.Now()
	if err := m.restart(ctx, s, i); err != nil {
		return err
	}
	if s.Routine {
		return m.awaitStart(ctx, s, stopped)
	}
	return pause(ctx, 300*time.Millisecond)
}

func (m *market) stopReplica(s *service, i int) error {
	diary := m.diary.With("consumer", s.Name, "process", s.processes[i].PID())
	diary.Info("a replica gets SIGTERM")
	if err := terminate(s.processes[i]); err != nil {
		return err
	}
	diary.Info(stoppedMessage)
	return nil
}

func (m *market) stopReplicas(services ...*service) error {
	for _, s := range services {
		for i := range s.processes {
			if err := m.stopReplica(s, i); err != nil {
				return fmt.Errorf("stop %s: %w", s.Name, err)
			}
		}
	}
	return nil
}

// terminate stops a replica gracefully.
func terminate(p *sandbox.Process) error {
	if !p.Running() {
		return errors.New("a replica has ended by itself")
	}
	if err := p.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	select {
	case <-p.Done():
		return nil
	case <-time.After(sandbox.Stretch(time.Minute)):
		return fmt.Errorf("process %d does not stop", p.PID())
	}
}

// durables names the service's JetStream consumers.
func (s *service) durables() (all []string) {
	if !s.Partitions {
		return []string{s.Name}
	}
	for i := range consumerPartitions {
		all = append(all, fmt.Sprint(s.Name, "-", i))
	}
	return all
}

// checkRunning returns an error if a replica has ended by itself. No fault of the service may be under way.
func (s *service) checkRunning() error {
	for _, p := range s.processes {
		if !p.Running() {
			return fmt.Errorf("process %d of %s has ended by itself", p.PID(), s.Name)
		}
	}
	return nil
}

func (s *service) close() (err error) {
	for _, p := range s.processes {
		if p != nil {
			err = errors.Join(err, p.Close())
		}
	}
	return err
}
