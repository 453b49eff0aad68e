package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/consumer/inboxrow"
)

const (
	poisonMend = `UPDATE poisoned SET mended = true
		WHERE NOT mended AND NOT neglected AND (service, event_id) IN (SELECT service, event_id FROM ever_dead)`
	neglectedSelect = `SELECT array_agg(event_id::text) FROM poisoned WHERE service = $1 AND neglected`
)

// operate is an operator who keeps mending the poisoned dead letters and asking for retries, until ctx ends. That hides
// nothing from the judge, who reads the table ever_dead.
func (m *market) operate(ctx context.Context) error {
	for sleep(ctx, time.Second) {
		_, err := m.db.Exec(ctx, poisonMend)
		if err := m.unlessRestart(err); err != nil {
			return fmt.Errorf("mend the poisoned events: %w", err)
		}
		for _, s := range m.services {
			if err := m.unlessRestart(m.askRetries(ctx, s.Name, s.Spared)); err != nil {
				return fmt.Errorf("retry the dead letters of %s: %w", s.Name, err)
			}
		}
	}
	return nil
}

// askRetries asks for a retry of whatever relay inbox dead lists. It leaves out a neglected event: a retry locks its
// row, and would keep a prune that comes too early waiting. Beside such an event, and for a spared service, it also
// leaves out the crash notes: a retry would remove a note that was left behind, before a replica counts it as a crash.
func (m *market) askRetries(ctx context.Context, name string, spared bool) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second) // a frozen replica may have locked a row
	defer cancel()
	var neglected []string
	if err := m.db.QueryRow(ctx, neglectedSelect, name).Scan(&neglected); err != nil {
		return err
	}
	if !spared && len(neglected) == 0 {
		_, err := inbox.AskRetryAll(ctx, m.db, name, nil)
		return err
	}
	listed, err := inbox.Dead(ctx, m.db, name, 1000)
	if err != nil {
		return err
	}
	for _, dead := range listed {
		isNote := strings.HasPrefix(dead.Reason, inboxrow.NoteMark)
		if dead.Asked || isNote || slices.Contains(neglected, dead.ID) {
			continue
		}
		err := inbox.AskRetry(ctx, m.db, name, dead.ID)
		if err != nil && !errors.Is(err, inbox.ErrNotDead) { // an earlier request may have been served meanwhile
			return err
		}
	}
	return nil
}
