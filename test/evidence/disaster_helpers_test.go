package evidence

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// disaster is a world under load, with a relay that a supervisor keeps alive.
type disaster struct {
	*harness.World
	t        *testing.T
	load     *load
	relays   *supervisor
	exact    bool // PostgreSQL keeps the times of commits, so a repair keeps the order
	phantoms bool // the stream may have events that the database has lost
	late     int  // events that the plans of all repairs put behind later ones
}

// disasters bounds how many run at once. Their writers do not wait for anybody, so ten at once slow each other down tenfold.
var disasters = make(chan struct{}, 4)

// startDisaster starts writers and a relay. The caller has to call stop.
func startDisaster(t *testing.T, w *harness.World, flags ...string) *disaster {
	t.Helper()
	disasters <- struct{}{}
	t.Cleanup(func() { <-disasters })
	d := &disaster{World: w, t: t}
	if err := w.Conn.QueryRow(t.Context(), `SELECT current_setting('track_commit_timestamp')::bool`).Scan(&d.exact); err != nil {
		t.Fatal(err)
	}
	d.load = startLoad(t, w)
	d.relays = supervise(t, w, append(flags, "--session-timeout=5s")...)
	return d
}

func (d *disaster) stop() {
	d.load.stop()
	d.relays.stop()
}

// more waits until so many events more are committed.
func (d *disaster) more(n int) {
	d.t.Helper()
	first := d.rows()
	sandbox.WaitFor(d.t, harness.Limit, "the writers go on", func() (bool, error) { return d.rows() >= first+n, nil })
}

func (d *disaster) rows() (n int) {
	d.t.Helper()
	if err := d.Conn.QueryRow(d.t.Context(), `SELECT coalesce(sum(last), 0) FROM aggregate`).Scan(&n); err != nil {
		d.t.Fatal(err)
	}
	return n
}

// balanceOf is what verify --json says, and repair --json of the balance afterwards.
type balanceOf struct {
	Balanced   bool
	TableRows  int `json:"table_rows"`
	Stored     int
	Waiting    int
	Missing    int
	Unstorable int
	Doubled    int
	OutOfOrder int `json:"out_of_order"`
	Expired    int
	Earlier    int
	WithoutRow int `json:"without_row"`
	IDReused   int `json:"id_reused"`
	Examples   map[string][]struct{ ID, Subject, Reason string }
}

// verify compares table and stream.
func (d *disaster) verify(flags ...string) (b balanceOf, code int) {
	d.t.Helper()
	code, out, errs := d.Do(append([]string{"verify", "--json"}, flags...)...)
	if err := json.Unmarshal([]byte(out), &b); err != nil {
		d.t.Fatalf("verify: exit %d, %v\n%s%s", code, err, out, errs)
	}
	return b, code
}

// plan is what repair --json says.
type plan struct {
	Sent        int
	Late        int
	SlotCreated bool `json:"slot_created"`
	Balance     balanceOf
}

// repair types what an operator would: he looks, and repairs.
func (d *disaster) repair(flags ...string) plan {
	d.t.Helper()
	if sandbox.Thorough() {
		d.t.Logf("relay run ended with: %s", lastLine(d.relays.ended()))
		d.t.Logf("relay status:\n%s", harness.Answer(d.World, "status"))
		d.t.Logf("relay repair --dry-run:\n%s", harness.Answer(d.World, "repair", "--dry-run"))
	}
	code, out, errs := d.Do(append([]string{"repair", "--yes", "--json"}, flags...)...)
	var p plan
	if err := json.Unmarshal([]byte(out), &p); err != nil || code != 0 {
		d.t.Fatalf("repair: exit %d, %v\n%s%s", code, err, out, errs)
	}
	d.t.Logf("repaired: %d sent, %d of them late, slot created: %t, then %d missing, %d pending", p.Sent, p.Late, p.SlotCreated,
		p.Balance.Missing, p.Balance.Waiting)
	d.late += p.Late
	return p
}

// settle lets relays run, stops the writers, and compares table and stream, by verify and by eye.
func (d *disaster) settle() {
	d.t.Helper()
	d.more(100)
	d.load.stop()
	d.WaitConfirmed()
	if b, code := d.verify(); code != 0 || !b.Balanced || b.Missing+b.Waiting+b.Doubled > 0 || b.Stored != b.TableRows {
		d.t.Errorf("verify: exit %d, %+v", code, b)
	}
	if _, out, _ := d.Do("status", "--relay="); strings.Contains(out, "relay repair") {
		d.t.Errorf("status still asks for a repair:\n%s", out)
	}
	d.relays.stop()
	if code := d.relays.last().Exit(); code != 0 {
		d.t.Errorf("the last relay ended with exit %d", code)
	}
	if log := d.relays.last().Log(); strings.Contains(log, "another publisher writes") {
		d.t.Errorf("the relay takes the repair for a stranger:\n%s", log)
	}
	d.compare()
}

// compare fails the test unless each event of the table is in the stream once, and in order as far as that could be.
func (d *disaster) compare() {
	d.t.Helper()
	type event struct {
		id, aggregate string
		n             int64
	}
	known := map[string]*event{}
	rows, _ := d.Conn.Query(d.t.Context(), `SELECT id::text, aggregate_id, sequence FROM outbox`)
	for rows.Next() {
		var e event
		if err := rows.Scan(&e.id, &e.aggregate, &e.n); err != nil {
			d.t.Fatal(err)
		}
		known[e.id] = &e
	}
	if err := rows.Err(); err != nil {
		d.t.Fatal(err)
	}
	seen, highest, repaired := map[string]bool{}, map[string]int64{}, map[string]int64{}
	doubled, strange, behind, disordered, broken := 0, 0, 0, 0, 0
	messages := d.Messages()
	for _, m := range messages {
		e := known[m.ID]
		switch {
		case e == nil:
			strange++
			continue
		case seen[m.ID]:
			doubled++
			continue
		}
		seen[m.ID] = true
		again := m.Header["Relay-Repaired"] != nil
		switch {
		case e.n >= highest[e.aggregate]:
			highest[e.aggregate] = e.n
		case again:
			behind++
		default:
			broken++
		}
		if again {
			if e.n < repaired[e.aggregate] {
				disordered++
			}
			repaired[e.aggregate] = max(repaired[e.aggregate], e.n)
		}
	}
	d.t.Logf("%d rows, %d messages: %d missing, %d doubled, %d without a row, %d repaired ones behind later events (%d planned), "+
		"%d repaired ones behind later repaired ones, %d others behind later ones",
		len(known), len(messages), len(known)-len(seen), doubled, strange, behind, d.late, disordered, broken)
	if len(seen) < len(known) || doubled > 0 || strange > 0 && !d.phantoms {
		d.t.Error("not balanced")
	}
	// Without batches, a repair and a relay that write at the same time have no guarantee of order.
	if d.Stream().CachedInfo().Config.AllowBatchPublish && (broken > 0 || behind > d.late || disordered > 0) {
		d.t.Error("the order is not as promised")
	}
}

func lastLine(text string) string {
	text = strings.TrimSpace(text)
	return text[strings.LastIndexByte(text, '\n')+1:]
}

// statement returns a channel that is closed when a client sends a statement while the catalogue meets a condition on the slot (s)
// and the repair's temporary slot (r). That statement is held.
func (d *disaster) statement(condition string) <-chan struct{} {
	d.t.Helper()
	conn := harness.Connect(d.t, d.World)
	hook, held := sandbox.HoldFirst(func(m sandbox.PgMessage) bool {
		if !m.ToServer || m.Type == 0 || m.Type == 'd' || m.Type == 'p' {
			return false
		}
		var met bool
		err := conn.QueryRow(d.t.Context(), `SELECT `+condition+` FROM (SELECT

			EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1),
			EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $2 AND confirmed_flush_lsn IS NOT NULL)) AS x (s, r)`,
			d.Slot, d.Slot+"_repair").Scan(&met)
		return err == nil && met
	})
	d.PGProxy.OnPg(hook)
	return held
}

// publish returns a channel that is closed at the n-th event that a repair sends. That event is held.
func (d *disaster) publish(n int) <-chan struct{} {
	hook, held := sandbox.HoldFirst(func(m sandbox.NATSMessage) bool {
		if sandbox.IsPublish(m) && bytes.Contains(m.Body, []byte("Relay-Repaired")) {
			n--
		}
		return n == 0
	})
	d.NATSProxy.OnNATS(hook)
	return held
}

// dropSlot drops the slot under the relay.
func (d *disaster) dropSlot() {
	d.t.Helper()
	sandbox.WaitFor(d.t, harness.Limit, "the slot is dropped", func() (bool, error) {
		_, err := d.Conn.Exec(d.t.Context(), `SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = $1`, d.Slot)
		if err == nil {
			_, err = d.Conn.Exec(d.t.Context(), `SELECT pg_drop_replication_slot($1)`, d.Slot)
		}
		return err == nil, err
	})
}

func (d *disaster) purge() {
	d.t.Helper()
	if err := d.Stream().Purge(d.t.Context()); err != nil {
		d.t.Fatal(err)
	}
}
