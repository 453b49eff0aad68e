package reconcile

import (
	"context"
	"fmt"
	"math"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/healing"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// database has relay's state and two outbox tables with the indexes of the short path. The last one is partitioned.
type database struct {
	t    *testing.T
	conn *pgx.Conn
	cfg  slot.Config
}

func newDatabase(t *testing.T) *database {
	t.Helper()
	tables := []outbox.Table{{Schema: "public", Name: "first"}, {Schema: "public", Name: "last"}}
	d := &database{t: t, cfg: slot.Config{Slot: "own", Publication: "own", Tables: tables}}
	var err error
	d.conn, err = pgx.Connect(t.Context(), sandbox.Database(t))
	d.must(err)
	t.Cleanup(func() { _ = d.conn.Close(context.Background()) })
	d.exec(state.DDL + `
		CREATE TABLE first (id uuid DEFAULT gen_random_uuid(), topic text, payload jsonb, created_at timestamptz)
			WITH (autovacuum_enabled = false);
		CREATE TABLE last (LIKE first INCLUDING DEFAULTS) PARTITION BY LIST (topic);
		CREATE TABLE last_a PARTITION OF last FOR VALUES IN ('a') WITH (autovacuum_enabled = false);
		CREATE INDEX first_id ON first (id); CREATE INDEX first_time ON first (created_at);
		CREATE INDEX last_id ON last (id); CREATE INDEX last_time ON last (created_at)`)
	return d
}

func (d *database) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

func (d *database) exec(sql string) {
	d.t.Helper()
	_, err := d.conn.Exec(d.t.Context(), sql)
	d.must(err)
}

func (d *database) text(sql string) (text string) {
	d.t.Helper()
	d.must(d.conn.QueryRow(d.t.Context(), "SELECT coalesce(("+sql+")::text, '')").Scan(&text))
	return text
}

func (d *database) inspect() slot.State {
	d.t.Helper()
	s, err := slot.Inspect(d.t.Context(), d.conn, d.cfg)
	d.must(err)
	return s
}

func (d *database) tables() (all []rowset.Table) {
	d.t.Helper()
	for cfg, s := range d.inspect().Each(d.cfg) {
		table := rowset.TableOf(cfg, s)
		d.must(table.FindHeaps(d.t.Context(), d.conn))
		all = append(all, table)
	}
	return all
}

// horizon returns that of a clean sweep of the present tables, with a point.
func (d *database) horizon() *Horizon {
	d.t.Helper()
	xmin, err := strconv.ParseUint(d.text(`pg_snapshot_xmin(pg_current_snapshot())`), 10, 64)
	d.must(err)
	h := &Horizon{Xmin: xmin}
	for _, table := range d.tables() {
		for _, heap := range table.Heaps {
			h.Relations = append(h.Relations, heap.OID)
		}
	}
	h.Point = &Point{At: time.Now(), Relations: h.Relations}
	return h
}

// selected returns the payloads of the rows that a selection has in the last table.
func (d *database) selected(s Selection) string {
	d.t.Helper()
	filter := s.rows.Filter(d.tables()[1])
	return d.text(`SELECT string_agg(payload::text, ' ' ORDER BY payload) FROM last WHERE ` + filter)
}

// restoreState rewrites relay's state as pg_restore does.
const restoreState = `UPDATE relay_state.slots SET value = value`

// Row 2 is of the oldest transaction that the sweep may have missed. Rows 4 and 5 are older, and in partitions that the
// sweep has not read.
func TestLongPathSelectsEveryRowThatNoSweepHasSeen(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	d.exec(`CREATE TABLE last_b (LIKE first); INSERT INTO last_b VALUES (gen_random_uuid(), 'b', '4');
		CREATE TABLE last_c (LIKE first); INSERT INTO last_c VALUES (gen_random_uuid(), 'c', '5')`)
	for n := 1; n <= 3; n++ {
		d.exec(fmt.Sprintf(`INSERT INTO last (topic, payload) VALUES ('a', '%d')`, n))
	}
	h := d.horizon()
	var err error
	h.Xmin, err = strconv.ParseUint(d.text(`SELECT xmin FROM last WHERE payload = '2'`), 10, 64)
	d.must(err)
	d.exec(`ALTER TABLE last ATTACH PARTITION last_b FOR VALUES IN ('b');
		ALTER TABLE last ATTACH PARTITION last_c FOR VALUES IN ('c')`)
	if got := d.selected(unverified(h, "")); got != "2 3 4 5" {
		t.Errorf("the long path compares the rows %q, want 2 to 5", got)
	}
}

func TestLookbackReachesBackByBackdatingAndMargin(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	d.exec(`INSERT INTO last (topic, payload, created_at) VALUES ('a', '1', '2020-01-01 10:59:49.999999Z'),
		('a', '2', '2020-01-01 10:59:50Z'), ('a', '3', '2999-01-01Z'), ('a', '4', 'infinity'), ('a', '5', NULL)`)
	point := &Point{At: time.Date(2020, 1, 1, 12, 0, 0, 0, time.UTC), Backdating: time.Hour}
	s := PathFacts{PathFacts: healing.PathFacts{Bytes: 1 << 30}, horizon: &Horizon{Point: point}}.Selection()
	if got := d.selected(s); got != "2 3 4 5" {
		t.Errorf("the short path compares the rows %q, want 2 to 5", got)
	}
	if !s.Consistent() || !s.OnShortPath() || !s.BeyondHorizon() {
		t.Errorf("the selection is %+v", s)
	}
}

// I14: a point that was withdrawn or restored never comes back, except by a sweep.
func TestOnlyASweepEstablishesAPoint(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	ctx := t.Context()
	const xmin, lastTrusted = 1000, 1000 + math.MaxInt32/2
	sweep := func(slot string, sequence uint64) {
		d.must(SaveHorizon(ctx, d.conn, slot, &Horizon{Xmin: xmin, Point: &Point{Sequence: sequence}}))
	}
	move := func() { d.must(SavePoint(ctx, d.conn, "own", &Point{Sequence: 2})) }
	withdrawPoint := func() { d.must(SavePoint(ctx, d.conn, "own", nil)) }
	withdrawHorizon := func() { d.must(SaveHorizon(ctx, d.conn, "own", nil)) }
	restore := func() { d.exec(restoreState + ` WHERE slot = 'own'`) }
	stored := func(slot string, next uint64) string {
		h, err := LoadHorizon(ctx, d.conn, slot, next)
		d.must(err)
		switch {
		case h == nil:
			return "no horizon"
		case h.Point == nil:
			return "no point"
		}
		return fmt.Sprint("point ", h.Point.Sequence)
	}
	sweep("neighbour", 7)
	for story, c := range map[string]struct {
		steps []func()
		next  uint64
		want  string
	}{
		"a pass moves the point":           {[]func(){move}, xmin, "point 2"},
		"a pass withdraws it":              {[]func(){withdrawPoint}, xmin, "no point"},
		"a pass follows that":              {[]func(){withdrawPoint, move}, xmin, "no point"},
		"a pass follows a fault":           {[]func(){withdrawHorizon, move}, xmin, "no horizon"},
		"the state is restored":            {[]func(){restore}, xmin, "no horizon"},
		"a pass follows the restore":       {[]func(){restore, move}, xmin, "no horizon"},
		"the horizon is just young enough": {nil, lastTrusted, "point 1"},
		"it is one transaction older":      {nil, lastTrusted + 1, "no horizon"},
		"the transaction ids went back":    {nil, xmin - 1, "no horizon"},
	} {
		sweep("own", 1)
		for _, step := range c.steps {
			step()
		}
		if got := stored("own", c.next); got != c.want {
			t.Errorf("%s: %s, want %s", story, got, c.want)
		}
		if got := stored("neighbour", xmin); got != "point 7" {
			t.Errorf("%s: another slot has %s", story, got)
		}
	}
}

// Only both tables together are large enough for the short path, and one of them decides against it.
func TestEachTableCanForbidTheShortPath(t *testing.T) {
	t.Parallel()
	const noIndex, otherIDs, noPoint = "lacks an index", "not random UUIDs", "no sweep has ended"
	const derivedID = `'00000000-0000-5000-8000-000000000001'`
	for story, c := range map[string]struct {
		change   string
		noSweeps bool
		obstacle string
	}{
		"nothing is in the way":       {},
		"first lacks an index":        {change: `DROP INDEX first_time`, obstacle: noIndex},
		"last lacks an index on time": {change: `DROP INDEX last_time`, obstacle: noIndex},
		"last lacks an index on ids":  {change: `DROP INDEX last_id`, obstacle: noIndex},
		"last has no time zone":       {change: `ALTER TABLE last ALTER created_at TYPE timestamp`, obstacle: noIndex},
		"first has ids of text":       {change: `ALTER TABLE first ALTER id TYPE text`, obstacle: otherIDs},
		"last has a derived id":       {change: `UPDATE last SET id = ` + derivedID, obstacle: otherIDs},
		"first has a child":           {change: `CREATE TABLE child () INHERITS (first)`, obstacle: "inheritance"},
		"last has a new partition": {
			change:   `CREATE TABLE last_b PARTITION OF last DEFAULT; INSERT INTO last (topic) VALUES ('b')`,
			obstacle: "has joined",
		},
		"no sweep would follow":        {noSweeps: true, obstacle: "sweep is off"},
		"the point was withdrawn":      {change: `UPDATE relay_state.slots SET value = value - 'point', written_by = pg_current_xact_id()`, obstacle: noPoint},
		"the point is of another slot": {change: `UPDATE relay_state.slots SET slot = 'other', written_by = pg_current_xact_id()`, obstacle: noPoint},
		"the point was restored":       {change: restoreState, obstacle: noPoint},
	} {
		t.Run(story, func(t *testing.T) {
			t.Parallel()
			sandbox.LongExcept(t, "nothing is in the way", "last has a new partition", "the point was withdrawn")
			d := newDatabase(t)
			d.exec(`INSERT INTO first (topic) VALUES ('a'); INSERT INTO last (topic) VALUES ('a')`)
			d.must(SaveHorizon(t.Context(), d.conn, d.cfg.Slot, d.horizon()))
			d.exec(c.change)
			for _, heap := range []string{"first", "last_a"} { // PostgreSQL takes zeroed blocks for empty pages
				file := d.text(`current_setting('data_directory') || '/' || pg_relation_filepath('` + heap + `')`)
				d.must(os.Truncate(file, 16_000*rowset.BlockBytes))
			}
			path, err := InspectPath(t.Context(), d.conn, d.cfg, d.inspect(), !c.noSweeps)
			d.must(err)
			s := path.Selection()
			if s.OnShortPath() != (c.obstacle == "") || !strings.Contains(s.Obstacle(), c.obstacle) {
				t.Errorf("the obstacle is %q, want %q", s.Obstacle(), c.obstacle)
			}
		})
	}
}
