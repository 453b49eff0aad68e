package commands

import (
	"strings"
	"testing"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/consumer/effects"
	"github.com/relay/relay/internal/sandbox"
)

// The application's own processed_events has a column id, as ORMs add it, and no default for the time.
func TestCommandsJudgeAnApplicationsOwnTable(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	b := newBilling(w, w.database, inbox.ConsumerConfig("billing"))
	b.script(`DROP TABLE processed_events; CREATE TABLE processed_events (id serial PRIMARY KEY, consumer varchar(50),
		event_id varchar(100), processed_at timestamp, CONSTRAINT ours UNIQUE (consumer, event_id));` + inbox.DDL())
	b.startRelay()
	stop := b.serve("")
	b.exec(threeEvents)
	b.expect("", exitOK, effectCounts{effects.Handled: 3})
	var id string
	b.check(b.pool.QueryRow(t.Context(), `SELECT min(event_id) FROM effects`).Scan(&id))
	shows(t, b.must("trace --relay= "+id), "handled")

	watcher := b.startWatcher("--listen=127.0.0.1:0")
	watcher.waitFor(t, watcher.log, "checked: no effect is lost")
	watcher.waitFor(t, watcher.log, `"code":"table_differs"`)
	b.exec(`WITH lost AS (DELETE FROM processed_events WHERE event_id = $1) DELETE FROM effects WHERE event_id = $1`, id)
	b.expect("", exitVerdict, effectCounts{effects.Handled: 2, effects.Lost: 1})
	b.redeliver("1 lost event")
	b.expect("", exitOK, effectCounts{effects.Handled: 3})
	b.expectOnce(3)
	stop()

	// A consumer in another language can fill a column that the inbox's claim cannot.
	b.script(`ALTER TABLE processed_events ADD kind text NOT NULL DEFAULT ''; ALTER TABLE processed_events ALTER kind DROP DEFAULT`)
	shows(t, b.must("verify --effects"), "BALANCED", "warning: table public.processed_events differs", `"kind" is NOT NULL`)
	expectUnfit(t, relay(t, b.env, "inbox redeliver --consumer billing"), `"kind" is NOT NULL`)

	b.exec(`ALTER TABLE processed_events DROP CONSTRAINT ours`)
	expectUnfit(t, relay(t, b.env, "verify --effects"), "take effect twice")
	watcher.awaitSeries(`inbox_watcher_blind\{stream=""\} 1`)
	watcher.awaitSeries(`inbox_dead_letters\{consumer="billing"\} 0`)
	watcher.waitFor(t, watcher.log, "take effect twice")
	if strings.Contains(watcher.metrics(), "inbox_lost_effects{") {
		t.Error("the watcher still counts lost effects")
	}
}

func TestWatcherNamesATableThatIsNotTheInboxs(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.exec(`CREATE TABLE processed_events (event_id text PRIMARY KEY)`)
	env := []string{"RELAY_INBOX_URL=" + w.database, "NATS_URL=" + sandbox.JetStream(t).URL()}
	expectUnfit(t, relay(t, env, "inbox watch --listen=127.0.0.1:0"), "no column consumer")
}

func expectUnfit(t *testing.T, got result, cause string) {
	t.Helper()
	if got.code != exitFailed {
		t.Errorf("the exit code is %d: %+v", got.code, got)
	}
	shows(t, got, "is not the inbox's", cause, "docs/from-a-consumer.md")
	omits(t, got, "BALANCED", "relay outbox ddl")
}
