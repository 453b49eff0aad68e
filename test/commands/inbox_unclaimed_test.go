package commands

import (
	"strings"
	"testing"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
)

// A service without package inbox is not in inbox_consumers, and after an idle time pruning leaves none of its claims.
func TestVerifyFindsAConsumerWithoutClaims(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	b := newBilling(w, w.database, inbox.ConsumerConfig("billing"))
	b.startRelay()
	for table, values := range map[string]string{
		"inbox_horizons":  `(consumer, pruned_before) VALUES ($1, now())`,
		"inbox_dead":      `VALUES ($1, 'id', 'S', 1, 's', '{}', '', 'unreadable', 1)`,
		"inbox_discarded": `(consumer, event_id, reason) VALUES ($1, 'id', 'unreadable')`,
	} {
		b.exec("INSERT INTO "+table+" "+values, "another service")
		if got := relay(t, b.env, "verify --effects"); !strings.Contains(got.stderr, "no such consumer") {
			t.Errorf("with another service's row in %s: %+v", table, got)
		}
		b.exec("INSERT INTO "+table+" "+values, "billing")
		got := relay(t, b.env, "verify --effects")
		if got.code != exitOK || !strings.Contains(got.stdout, "consumer billing   BALANCED") {
			t.Errorf("with a row in %s: %+v", table, got)
		}
		b.exec("TRUNCATE " + table)
	}
}
