package slot

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
)

// TestSynchronousCounts asks PostgreSQL which walsenders it takes for synchronous standbys, and wants the same answer
// from Synchronous.
func TestSynchronousCounts(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{Major: sandbox.PG(t).Major()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = pg.Close() })
	for _, c := range []struct {
		names, application string
		want               bool
	}{
		{"", "relay", false},
		{"*", "relay", true},
		{"*", "", true},
		{`FIRST 1 ("*")`, "relay", true},
		{"node1, Relay", "rElay", true},
		{"node1,relay2", "relay", false},
		{"2(node1, node2 , relay)", "relay", true},
		{"first 1 (node1)", "first", false},
		{"ANY 1 (node1, 1)", "1", true},
		{"ANY 1 (node1)", "1", false},
		{`"ANY", node1`, "any", true},
		{`any 1 ("a ""b"", (c")`, `a "b", (c`, true},
		{`any 1 ("a ""b"", (c")`, "c", false},
	} {
		if err := pg.Set(t.Context(), "synchronous_standby_names", c.names); err != nil {
			t.Fatal(err)
		}
		s := Synchronous{Names: c.names, Application: c.application}
		if got, _ := s.counts(); got != c.want {
			t.Errorf("%+v: counts %t, members %q", s, got, s.members())
		}
		if got := synchronousPriority(t, pg, c.application) > 0; got != c.want {
			t.Errorf("%+v: PostgreSQL says %t", s, got)
		}
	}
}

// synchronousPriority returns the priority that PostgreSQL gives to a walsender of that name.
func synchronousPriority(t *testing.T, pg *sandbox.Postgres, application string) (priority int) {
	t.Helper()
	cc, err := pgx.ParseConfig(pg.URL("postgres"))
	if err != nil {
		t.Fatal(err)
	}
	conn := connect(t, cc)
	cc.RuntimeParams["replication"], cc.RuntimeParams["application_name"] = "true", application
	sender, err := pgconn.ConnectConfig(t.Context(), &cc.Config)
	if err != nil {
		t.Fatal(err)
	}
	defer closeConn(t.Context(), sender)
	system, err := pglogrepl.IdentifySystem(t.Context(), sender)
	if err != nil {
		t.Fatal(err)
	}
	const physical = pglogrepl.PhysicalReplication
	name := sandbox.Name(t) // the previous walsender may still have its slot
	_, err = pglogrepl.CreateReplicationSlot(t.Context(), sender, name, "",
		pglogrepl.CreateReplicationSlotOptions{Temporary: true, Mode: physical})
	if err == nil {
		err = pglogrepl.StartReplication(t.Context(), sender, name, system.XLogPos,
			pglogrepl.StartReplicationOptions{Mode: physical})
	}
	if err == nil { // without a confirmation it has no priority
		err = pglogrepl.SendStandbyStatusUpdate(t.Context(), sender, pglogrepl.StandbyStatusUpdate{WALWritePosition: system.XLogPos})
	}
	if err != nil {
		t.Fatal(err)
	}
	sandbox.WaitFor(t, testLimit, "the walsender streams", func() (bool, error) {
		var streams bool
		err := conn.QueryRow(t.Context(), `SELECT state = 'streaming' AND flush_lsn IS NOT NULL, sync_priority
			FROM pg_stat_replication WHERE pid = $1::int`, pgx.QueryExecModeExec, int64(sender.PID())).Scan(&streams, &priority)
		return streams, err
	})
	return priority
}

func TestSynchronousFix(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		names    string
		standbys []string
		want     string
	}{
		{"*", []string{"node1"}, `= '"node1"';`},
		{"ANY 1 (*)", []string{"node1", "o'node"}, `= 'ANY 1 ("node1", "o''node")';`},
		{`FIRST 2 ("*")`, nil, `= 'FIRST 2 (THE_STANDBYS_APPLICATION_NAME)';`},
		{"node1, relay", []string{"node1"}, "application_name=..."},
	} {
		s := healthy()
		s.Synchronous = Synchronous{Names: c.names, Application: "relay", Standbys: c.standbys}
		if found := s.JudgeServer().From(finding.Fail); len(found) == 0 || !strings.Contains(found[0].Fix, c.want) {
			t.Errorf("%s: %s, want %s", c.names, fmt.Sprint(found), c.want)
		}
	}
}
