package incidents

import (
	"testing"

	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
)

// A handler's bug has left five events with a record and no effect. The manual's steps give those their effects, and
// leave another service's record of the same events alone.
func TestFewEventsAreHandledAgain(t *testing.T) {
	incident(t)
	s := openShop(t, harness.Config{}, "")
	ids := value[string](s, s.inboxURL, `WITH bug AS (DELETE FROM effects WHERE event_id IN (TABLE effects LIMIT 5) RETURNING *)
		SELECT string_agg(event_id, E'\n') FROM bug`)
	s.exec(s.inboxURL, `INSERT INTO processed_events SELECT 'billing', event_id FROM processed_events`)
	s.verify(balanced)

	step := reference.BlockWith(t, reference.ManualPage(t, "operating-consumers.md"), "again.ids")
	harness.Says(t, "psql", s.shell("echo '"+ids+"' > again.ids\n"+step), "DELETE 5\n")
	s.expectLoss(5)
	s.cure()
}
