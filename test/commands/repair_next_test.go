package commands

import (
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/consumer/effects"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/text/quote"
)

const checkOfConsumers = "relay verify --inbox-url"

// A repair balances the stream, and says nothing about an event that a consumer has passed without an effect.
func TestRepairOfLostMessagesLeadsToTheConsumers(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	b := newBilling(w, w.database, inbox.ConsumerConfig("billing"))
	s, err := w.js().Stream(t.Context(), w.stream)
	b.check(err)
	settings := s.CachedInfo().Config
	settings.Duplicates = 100 * time.Millisecond // a repair waits until the stream has forgotten the id
	_, err = w.js().UpdateStream(t.Context(), settings)
	b.check(err)
	b.startRelay()
	b.commit("removed", "skipped")
	b.serve("")
	b.expect("", exitOK, effectCounts{effects.Handled: 2})
	b.lose("skipped")
	b.check(s.DeleteMsg(t.Context(), 1))

	omits(t, w.must("repair --dry-run"), checkOfConsumers)
	line := printed(t, w.must("repair --yes --only topic='removed'"), checkOfConsumers)
	line = strings.Replace(line, "URL", quote.Shell(w.database), 1)
	got := relay(t, w.without("RELAY_INBOX_URL"), "", shellArguments(t, line)...)
	shows(t, got, " 1  lost ", "next: relay inbox redeliver")
	omits(t, w.must("repair --yes"), checkOfConsumers)
}
