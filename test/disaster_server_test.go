package test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// NATS is unreachable for so long that PostgreSQL invalidates the slot.
func TestDisasterSlotLost(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, major := range sandbox.Majors(t) {
		t.Run(fmt.Sprint(major), func(t *testing.T) {
			pg := postgresOf(t, major, map[string]string{"max_slot_wal_keep_size": "16MB", "track_commit_timestamp": "on"})
			d := startDisaster(t, harness.New(t, harness.Config{Postgres: pg, Stream: batched}))
			defer d.stop()
			d.WaitCount(100)
			d.NATSProxy.Freeze()
			loseSlot(t, d.World)
			d.NATSProxy.Thaw()
			d.more(100)
			if p := d.repair(); !p.SlotCreated || p.Sent < 100 || p.Late > 0 {
				t.Errorf("%d events sent, %d late, slot created: %t", p.Sent, p.Late, p.SlotCreated)
			}
			d.settle()
		})
	}
}

// A standby is promoted that lacks the last transactions. Without a copy of the slot a repair is needed, with one it is not.
func TestDisasterFailover(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, major := range sandbox.Majors(t) {
		for _, flags := range [][]string{nil, {"--failover"}} {
			if flags != nil && major < 17 {
				continue
			}
			t.Run(fmt.Sprint(major, flags), func(t *testing.T) {
				p := startPair(t, major)
				w := p.world(t)
				w.MustDo(append([]string{"slot", "create"}, flags...)...)
				d := startDisaster(t, w)
				defer d.stop()
				d.phantoms = true
				standby := p.connect(t, w.Database)
				d.WaitCount(100)
				if flags != nil {
					d.load.stop() // only the standby's own worker can copy a slot while it moves
					p.waitSynced(t, w, standby)
					d.load.start(t)
				}
				d.more(50)
				stopPostgres(t, p.primary, sandbox.Immediate, 5*time.Second)
				p.promote(t, w, standby)
				url := strings.Replace(w.Database, p.primary.Addr(), p.standby.Addr(), 1)
				d.load.url.Store(&url)
				w.PGProxy.SetTarget(p.standby.Addr())
				d.more(100)
				if p := d.repair(); p.SlotCreated != (flags == nil) || p.SlotCreated != (p.Sent > 100) {
					t.Errorf("%d events sent, %d late, slot created: %t", p.Sent, p.Late, p.SlotCreated)
				}
				d.settle()
			})
		}
	}
}

// restorable is a PostgreSQL that can be set back to an earlier state of its data folder.
type restorable struct {
	*sandbox.Postgres
	t    *testing.T
	kept string
}

func startRestorable(t *testing.T) *restorable {
	t.Helper()
	pg := ownPostgres(t, map[string]string{"track_commit_timestamp": "on"})
	return &restorable{Postgres: pg, t: t, kept: filepath.Join(filepath.Dir(dataFolder(pg)), "kept")}
}

// keep copies the data folder, between two runs of the server.
func (r *restorable) keep(w *harness.World) {
	r.t.Helper()
	r.awaitLedger(w)
	stopPostgres(r.t, r.Postgres, sandbox.Fast, 10*time.Second)
	copyFolder(r.t, dataFolder(r.Postgres), r.kept)
	startPostgres(r.t, r.Postgres, w)
}

// awaitLedger waits for the first receipt. In a copy from before it, nothing shows that the table keeps its rows.
func (r *restorable) awaitLedger(w *harness.World) {
	r.t.Helper()
	sandbox.WaitFor(r.t, harness.Limit, "the ledger has a receipt", func() (has bool, err error) {
		err = w.Conn.QueryRow(r.t.Context(), `SELECT EXISTS (SELECT FROM relay_state.ledger WHERE acked)`).Scan(&has)
		return has, err
	})
}

// restore has the server begin again with the copy.
func (r *restorable) restore(w *harness.World) {
	r.t.Helper()
	stopPostgres(r.t, r.Postgres, sandbox.Immediate, 5*time.Second)
	if err := os.RemoveAll(dataFolder(r.Postgres)); err != nil {
		r.t.Fatal(err)
	}
	if err := os.Rename(r.kept, dataFolder(r.Postgres)); err != nil {
		r.t.Fatal(err)
	}
	startPostgres(r.t, r.Postgres, w)
}

// change calls what stops and starts the server.
func (r *restorable) change(w *harness.World, do func(context.Context) error) {
	r.t.Helper()
	if err := do(r.t.Context()); err != nil {
		r.t.Fatal(err)
	}
	w.Conn = connect(r.t, w)
}

// The database is set back: the stream has events that the database has lost, and later events get the LSNs of lost ones. If the copy
// has the slot, the relay copes by itself. A base backup has none, and needs a repair. A comparison tells of the lost events.
func TestDisasterRestore(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, copied := range variants("data folder", "base backup") {
		t.Run(copied, func(t *testing.T) {
			t.Parallel()
			pg := startRestorable(t)
			d := startDisaster(t, harness.New(t, harness.Config{Postgres: pg.Postgres, Stream: batched}))
			defer d.stop()
			keep, restore := pg.keep, pg.restore
			if copied == "base backup" {
				keep = func(w *harness.World) {
					pg.awaitLedger(w)
					pg.change(w, pg.Backup)
				}
				restore = func(w *harness.World) { pg.change(w, pg.Restore) }
			}
			d.phantoms = true
			d.WaitCount(100)
			keep(d.World)
			d.more(100)
			d.WaitConfirmed()
			restore(d.World)
			d.more(100)
			if p := d.repair(); p.SlotCreated != (copied == "base backup") || p.SlotCreated != (p.Sent >= 100) {
				t.Errorf("%d events sent, slot created: %t", p.Sent, p.SlotCreated)
			}
			if b, _ := d.verify(); b.WithoutRow == 0 {
				t.Error("nothing tells of the events that the database has lost")
			}
			d.settle()
		})
	}
}

// The same with numbers for ids: new events get the ids of lost ones, and the relay halts. Once nobody uses an id twice, a new slot
// and a repair are the way out.
func TestDisasterRestoreWithNumbers(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := startRestorable(t)
	d := startDisaster(t, harness.New(t, harness.Config{Postgres: pg.Postgres, Stream: batched, DDL: []string{`CREATE TABLE outbox (
		id bigint GENERATED BY DEFAULT AS IDENTITY PRIMARY KEY, topic text, payload jsonb, aggregate_id text, sequence bigint,
		created_at timestamptz DEFAULT clock_timestamp())`}}))
	defer d.stop()
	d.phantoms = true
	d.WaitCount(100)
	pg.keep(d.World)
	d.more(100)
	d.WaitConfirmed()
	pg.restore(d.World)
	d.more(100)
	b, code := d.verify("--wait=1s")
	if code != 3 || b.IDReused == 0 || b.Missing > 0 {
		t.Fatalf("verify: exit %d, %+v", code, b)
	}
	sandbox.WaitFor(t, harness.Limit, "the relay halts", func() (bool, error) {
		return strings.Contains(d.relays.ended(), "its id is used twice"), nil
	})
	says(t, "relay run", d.relays.ended(), "insert the event again with an id of its own")

	d.load.stop()
	d.Exec(`SELECT setval('outbox_id_seq', 1000000)`)
	var reused []string
	for _, e := range b.Examples["id_reused"] {
		reused = append(reused, e.ID)
	}
	d.Exec(`WITH old AS (DELETE FROM outbox WHERE id >= (SELECT min(i::bigint) FROM unnest($1::text[]) AS i) RETURNING *)
		INSERT INTO outbox (topic, payload, aggregate_id, sequence) SELECT topic, payload, aggregate_id, sequence FROM old ORDER BY id`, reused)
	sandbox.WaitFor(t, harness.Limit, "the slot is dropped", func() (bool, error) { // between two relays
		code, _, errs := d.Do("slot", "drop", "--force")
		return code == 0, errors.New(errs)
	})
	d.load.start(t)
	// The last delivered event may be one whose row the restore or the statement above has removed. Then nothing shows that the
	// rows stayed while there was no slot. settle compares the stream with what was committed.
	_, out, errs := d.Do("repair", "--yes", "--json")
	var p plan
	if err := json.Unmarshal([]byte(out), &p); err != nil || !p.SlotCreated || p.Sent < b.IDReused || p.Balance.Missing > 0 {
		t.Fatalf("repair: %v\n%s%s", err, out, errs)
	}
	d.MustDo("accept", "--yes", "--wait=1s")
	d.settle()
}

// The database has another encoding than the messages. A repair sends an event as the relay did.
func TestRepairFromLatin1(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Postgres: ownPostgres(t, nil), Stream: window100ms, NoSlot: true})
	w.Exec(`CREATE DATABASE latin ENCODING 'LATIN1' LC_COLLATE 'C' LC_CTYPE 'C' TEMPLATE template0`)
	login, err := url.Parse(w.Database)
	if err != nil {
		t.Fatal(err)
	}
	login.Path = "latin"
	there := "--database-url=" + login.String()
	w.MustDo("outbox", "create", there)
	w.MustDo("slot", "create", there)
	w.Start(there)
	_, err = connectTo(t, login.String()).Exec(t.Context(), `INSERT INTO outbox (topic, payload, aggregate_id) VALUES ('x', '{"a": "\u00fc"}', U&'\00fc')`)
	if err != nil {
		t.Fatal(err)
	}
	w.WaitCount(1)
	w.WaitConfirmed()
	sent := w.Messages()[0]
	if err := w.Stream().Purge(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.MustDo("repair", "--yes", there)
	again := w.Messages()[0]
	if again.Body != `{"a": "ü"}` || again.Body != sent.Body || again.Header["Relay-Aggregate-Id"][0] != "ü" {
		t.Errorf("%q %v, want %q %v", again.Body, again.Header, sent.Body, sent.Header)
	}
}
