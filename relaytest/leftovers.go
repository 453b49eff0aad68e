package relaytest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/stream"
)

// A killed test cannot clean up, so PostgreSQL drops its slot, and the next test removes the rest. Each server tells
// for itself whether a test still runs: PostgreSQL by a session that is named after the slot, NATS by a subscription
// that the stream's metadata names.
const (
	namePrefix = "relaytest_"
	ownerKey   = "relaytest.owner"
)

var errStreamExists = errors.New("it exists: delete it, or give this test its own Stream and Subject")

// reaper waits until the session of a test has ended, and drops its slot and publication. A backend that sends nothing
// does not notice that its own client is gone, too. It commits at each look, so that it holds no old snapshot.
const reaper = `DO $$ BEGIN
	WHILE EXISTS (SELECT FROM pg_stat_activity WHERE application_name = '%[1]s')
		OR EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = '%[1]s' AND active) LOOP
		PERFORM pg_sleep(0.1);
		COMMIT;
	END LOOP;
	PERFORM pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = '%[1]s';
	DROP PUBLICATION IF EXISTS %[1]s;
END $$`

// reserveSlot has PostgreSQL drop the test's slot and publication when the test ends, even if it is killed. It opens
// two sessions. owner is named after the slot, and marks it as in use. watcher runs the reaper statement, which waits
// until owner has ended, and then drops both. reserveSlot also removes the slots and publications of tests that were
// killed together with their server.
func (r *Relay) reserveSlot(ctx context.Context, t testing.TB) {
	t.Helper()
	watcher := r.session(ctx, t, r.slot+"_reaper")
	watching, stop := context.WithCancel(context.WithoutCancel(ctx))
	var reaping sync.WaitGroup
	// Each session registers a clean-up, and they run in reverse order: owner closes, the reaper ends, watcher closes.
	t.Cleanup(func() { awaitReaper(&reaping, stop) })
	owner := r.session(ctx, t, r.slot)
	must(t, "remove what a killed test has left", dropAbandoned(ctx, owner))
	sent := watcher.PgConn().Exec(watching, fmt.Sprintf(reaper, r.slot))
	// Close waits for the reaper's end. Its error does not matter: a test that is not killed drops both itself.
	reaping.Go(func() { _ = sent.Close() })
}

// awaitReaper waits until the reaper statement has ended. It calls stop, which cancels the statement, after timeout at
// the latest.
func awaitReaper(reaping *sync.WaitGroup, stop context.CancelFunc) {
	defer stop()
	limit := time.AfterFunc(timeout, stop)
	defer limit.Stop()
	reaping.Wait()
}

// session opens a connection that lasts until the test ends.
func (r *Relay) session(ctx context.Context, t testing.TB, name string) *pgx.Conn {
	t.Helper()
	const lasting = "SET idle_session_timeout = 0; SET statement_timeout = 0; SET client_connection_check_interval = 0;"
	config, err := servers.Setting(r.postgres, lasting).DatabaseFor(ctx)
	must(t, "connect to PostgreSQL", err)
	config = config.Copy()
	config.RuntimeParams["application_name"] = name
	conn, err := pgx.ConnectConfig(ctx, config)
	must(t, "connect to PostgreSQL", err)
	t.Cleanup(func() { _ = conn.Close(context.WithoutCancel(ctx)) })
	return conn
}

// dropAbandoned drops the slots and publications that earlier tests have left: those with a name as Start makes it, for
// which no session has that application_name. A running test keeps such a session.
func dropAbandoned(ctx context.Context, conn *pgx.Conn) error {
	// A test that is just starting is safe: it connects before it creates anything, and the names are read first.
	rows, _ := conn.Query(ctx, `SELECT slot_name::text FROM pg_replication_slots WHERE slot_name ~ $1 AND NOT active
		UNION SELECT pubname::text FROM pg_publication WHERE pubname ~ $1 AND pg_has_role(pubowner, 'USAGE')`, "^"+namePrefix+"[a-z2-7]{26}$")
	names, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := dropUnlessRunning(ctx, conn, name); err != nil {
			return err
		}
	}
	return nil
}

// dropUnlessRunning drops the slot and the publication of this name, unless a session has it as its application_name.
func dropUnlessRunning(ctx context.Context, conn *pgx.Conn, name string) error {
	var running bool
	if err := conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_stat_activity WHERE application_name = $1)`, name).Scan(&running); err != nil {
		return err
	}
	if running {
		return nil
	}
	_, err := conn.Exec(ctx, `SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = '`+name+`';
			DROP PUBLICATION IF EXISTS `+name)
	const objectInUse, undefinedObject = "55006", "42704"
	if e, is := errors.AsType[*pgconn.PgError](err); is && (e.Code == objectInUse || e.Code == undefinedObject) {
		return nil // another test is removing the same slot, or has just done so
	}
	return err
}

// freeStream deletes the stream if a killed test has left it. Any other stream of that name is an error. A test's
// stream names a subject in its metadata, to which the test subscribes while it runs, so "no responders" shows that it
// is gone.
func (r *Relay) freeStream(ctx context.Context) error {
	s, err := r.js.Stream(ctx, r.stream)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	owner := s.CachedInfo().Config.Metadata[ownerKey]
	if owner == "" {
		return errStreamExists
	}
	brief, cancel := context.WithTimeout(ctx, 5*time.Second) // a test at a breakpoint does not respond, and still runs
	defer cancel()
	if _, err := r.js.Conn().RequestWithContext(brief, owner, nil); !errors.Is(err, nats.ErrNoResponders) {
		return errStreamExists
	}
	return r.js.DeleteStream(ctx, r.stream)
}

// reserveStream marks the stream as in use for as long as the test's connection lasts: it subscribes to a new subject,
// and writes that into the stream's metadata. freeStream, in a later test, sends a request there to see whether this
// one runs.
func (r *Relay) reserveStream(ctx context.Context, cfg stream.ConnConfig) error {
	cfg, err := cfg.Resolve()
	if err != nil {
		return err
	}
	owner := r.js.Conn().NewInbox()
	if _, err := r.js.Conn().Subscribe(owner, func(m *nats.Msg) { _ = m.Respond(nil) }); err != nil {
		return err
	}
	return stream.SetMetadata(ctx, r.js.Conn(), cfg.JSDomain, r.stream, map[string]string{ownerKey: owner})
}
