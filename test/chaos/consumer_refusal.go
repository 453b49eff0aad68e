package main

import (
	"context"
	"fmt"
	"strings"
)

// In a round with faults, PostgreSQL refuses each commit of one event of one service, until that event has been a dead
// letter. If those attempts did not count, the event would never have its effect, and the judge would report it as lost.
const (
	refusedService = "spared-1"
	refusalText    = "the commit is refused"

	// With the default, the service's pauses would take longer than a short round.
	refusedServiceAttempts = 6

	refusalTrigger = `
		CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			IF EXISTS (SELECT FROM outbox WHERE id = NEW.event_id AND payload::text = '7')
				AND NOT EXISTS (SELECT FROM ever_dead WHERE service = NEW.service AND event_id = NEW.event_id) THEN
				RAISE '` + refusalText + `';
			END IF;
			RETURN NULL; END $$;
		CREATE CONSTRAINT TRIGGER refuse AFTER INSERT ON effects INITIALLY DEFERRED FOR EACH ROW
			WHEN (NEW.service = '` + refusedService + `') EXECUTE FUNCTION refuse()`
)

func (m *market) refuseOneCommit(ctx context.Context) error {
	if _, err := m.db.Exec(ctx, refusalTrigger); err != nil {
		return fmt.Errorf("create the trigger that refuses a commit: %w", err)
	}
	return nil
}

// refused reports whether a dead letter is that of the event whose commit PostgreSQL refuses.
func (w deadWrite) refused() bool { return strings.Contains(w.Reason, refusalText) }
