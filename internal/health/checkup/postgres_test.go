package checkup

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

var examined = outbox.Table{Schema: "public", Name: "outbox"}

// wellExamined is what examinePostgres finds where all is well, on 18 with a failover slot.
func wellExamined() Postgres {
	keep, off, failover := int64(1<<30), int64(0), true
	lsn := pglogrepl.LSN(100)
	s := slot.State{
		Where: "h:5432/d", ServerVersion: 180001, SystemID: "7", WALLevel: "logical", Database: "d", Role: "relay", CanReplicate: true,
		Slots: 2, MaxSlots: 10, MaxWALSenders: 10, MaxSlotWALKeepBytes: &keep,
		StandbySlots: []slot.StandbySlot{{Name: "standby", Ready: true}},
		Slot: &slot.Slot{
			Name: "s", Plugin: "pgoutput", Type: "logical", Database: "d", ConfirmedFlushLSN: &lsn, WALStatus: "reserved", Failover: &failover,
		},
		Publication: &slot.Publication{Insert: true, ViaRoot: true, OlderThanSlot: true},
		Tables: []slot.Table{{
			Name: examined, Kind: "r", Rights: slot.Rights{Owner: "app", Schema: true, Select: true}, Columns: []slot.Column{
				{Name: "id", Type: "uuid", NotNull: true}, {Name: "topic", Type: "text", NotNull: true}, {Name: "payload", Type: "jsonb"},
			},
			Member: true, Published: true, Sent: []string{"id", "topic", "payload"},
		}},
	}
	s.Publication.Comment = `relay: {"tables":{"public.outbox":"2026-12-01T00:00:00Z"},"slots":{"s":{"lsn":"0/64","at":"2026-12-01T00:00:00Z"}}}`
	return Postgres{
		State: s, Encoding: "UTF8", Senders: 1, IdleSlotTimeoutSeconds: &off,
		OtherHosts:       []servers.Host{{State: slot.State{InRecovery: true, Slot: &slot.Slot{ConfirmedFlushLSN: &lsn, Synced: new(true)}}}},
		TableFacts:       TableFacts{IDKey: true},
		ReplicationTried: true, ReplicationSystemID: "7",
	}
}

func TestFirstWALLimitKeepsTheSlot(t *testing.T) {
	t.Parallel()
	for retained, want := range map[int64]string{0: "'20GB'", 9 << 30: "'20GB'", 30 << 30: "'60GB'"} {
		e := wellExamined()
		e.MaxSlotWALKeepBytes = nil
		e.Slot.RetainedBytes = &retained
		j := postgresJudge{Postgres: e}
		j.settings()
		if got := j.List[0]; got.Code != finding.WALKeepUnlimited || !strings.Contains(got.Fix, want) {
			t.Errorf("%d bytes are retained: %+v", retained, got)
		}
	}
}

// TestDoctorChecks has what the servers of the other tests cannot show: other versions, standbys, poolers.
func TestDoctorChecks(t *testing.T) {
	t.Parallel()
	day := int64(86400)
	for name, c := range map[string]struct {
		sick func(*Postgres)
		want string // "!" before a failure, "?" alone where nothing could be looked at
	}{
		"well":             {func(*Postgres) {}, ""},
		"too old":          {func(e *Postgres) { e.ServerVersion = 130010 }, "!postgres_version"},
		"newest tested":    {func(e *Postgres) { e.ServerVersion = 190000 }, ""},
		"too new":          {func(e *Postgres) { e.ServerVersion = 200000 }, "postgres_version"},
		"decoding breaks":  {func(e *Postgres) { e.ServerVersion = 170005 }, "postgres_version"},
		"decoding mended":  {func(e *Postgres) { e.ServerVersion = 170006 }, ""},
		"idle timeout":     {func(e *Postgres) { e.IdleSlotTimeoutSeconds = &day }, "idle_slot_timeout"},
		"before 18":        {func(e *Postgres) { e.ServerVersion, e.IdleSlotTimeoutSeconds = 170000, nil }, ""},
		"standbys unset":   {func(e *Postgres) { e.StandbySlots = nil }, "standby_slots_unset"},
		"standby away":     {func(e *Postgres) { e.StandbySlots[0].Ready = false }, "!standby_slots_blocking"},
		"no failover":      {func(e *Postgres) { e.Standbys, e.Slot.Failover, e.OtherHosts = 1, nil, nil }, "? slot_without_failover"},
		"no standby":       {func(e *Postgres) { e.Slot.Failover, e.OtherHosts = nil, nil }, ""},
		"patroni":          {func(e *Postgres) { e.Patroni = true }, "?"},
		"standby unlisted": {func(e *Postgres) { e.OtherHosts = nil }, "?"},
		"standby silent":   {func(e *Postgres) { e.OtherHosts[0] = servers.Host{Err: errors.New("reset")} }, "?"},
		"second primary":   {func(e *Postgres) { e.OtherHosts = append(e.OtherHosts, servers.Host{Writable: true}) }, "second_primary"},
		"no copy":          {func(e *Postgres) { e.OtherHosts[0].State.Slot = nil }, "slot_without_failover"},
		"temporary copy":   {func(e *Postgres) { e.OtherHosts[0].State.Slot.Temporary = true }, "slot_without_failover"},
		"invalidated copy": {func(e *Postgres) { e.OtherHosts[0].State.Slot.WALStatus = "lost" }, "slot_without_failover"},
		"slot blocks copy": {func(e *Postgres) { e.OtherHosts[0].State.Slot.Synced = nil }, "slot_left_behind"},
		"permanent slot":   {func(e *Postgres) { e.Slot.Failover, e.OtherHosts[0].State.Slot.Synced = nil, nil }, ""},
		"earlier slot": {func(e *Postgres) {
			e.Slot.Failover, e.OtherHosts[0].State.Slot = nil, &slot.Slot{ConfirmedFlushLSN: new(pglogrepl.LSN(99))}
			mark := slot.Mark{Slots: map[string]slot.Begin{"s": {Start: 100}}}
			e.OtherHosts[0].State.Publication = &slot.Publication{Comment: mark.String()}
		}, "slot_left_behind"},
		"repaired, standby unlisted": {func(e *Postgres) { e.RepairsFailover, e.Standbys, e.Slot.Failover, e.OtherHosts = true, 1, nil, nil }, "?"},
		"repaired, no copy":          {func(e *Postgres) { e.RepairsFailover, e.Slot.Failover, e.OtherHosts[0].State.Slot = true, nil, nil }, ""},
		"repaired, failover slot":    {func(e *Postgres) { e.RepairsFailover, e.OtherHosts[0].State.Slot = true, nil }, "slot_without_failover"},

		"session pooler":  {func(e *Postgres) { e.Pooled = true }, "connection_pooled"},
		"refusing pooler": {func(e *Postgres) { e.Pooled, e.Replication = true, &pgconn.PgError{Code: "08P01"} }, "!connection_pooled"},
		"provider's pooler": {func(e *Postgres) {
			e.Provider, e.Where, e.Replication = "Neon", "ep-a-b-pooler.eu.aws.neon.tech:5432/d", errors.New("reset")
		}, "!connection_pooled"},
		"provider, direct": {func(e *Postgres) {
			e.Provider, e.Where, e.Replication = "Neon", "ep-a-b.eu.aws.neon.tech:5432/d", errors.New("reset")
		}, "!replication_refused"},
		"two clusters":        {func(e *Postgres) { e.ReplicationSystemID = "8" }, "!replication_elsewhere"},
		"hidden system":       {func(e *Postgres) { e.SystemID = "" }, ""},
		"no replication":      {func(e *Postgres) { e.Replication = errors.New("reset") }, "!replication_refused"},
		"not tried":           {func(e *Postgres) { e.CanReplicate, e.ReplicationTried = false, false }, "? !role_without_replication"},
		"own slot, none left": {func(e *Postgres) { e.Slots = 10 }, ""},
		"slot unreserved":     {func(e *Postgres) { e.Slot.WALStatus = "unreserved" }, "slot_unreserved"},
		"slot unfinished":     {func(e *Postgres) { e.Slot.ConfirmedFlushLSN = nil }, "slot_unfinished"},
		"temporary":           {func(e *Postgres) { e.Slot.Temporary = true }, "!slot_temporary"},
		"standby server":      {func(e *Postgres) { e.InRecovery = true }, "!in_recovery"},
		"numeric(10,0) id":    {func(e *Postgres) { e.Tables[0].Columns[0].Type = "numeric(10,0)" }, "id_not_uuid"},
		"varchar(36) id":      {func(e *Postgres) { e.Tables[0].Columns[0].Type = "character varying(36)" }, ""},
	} {
		e := wellExamined()
		c.sick(&e)
		e.Facts = map[outbox.Table]TableFacts{examined: e.TableFacts}
		var got []string
		for _, check := range e.Findings(slot.Config{Slot: "s", Publication: "p", Tables: []outbox.Table{examined}}) {
			switch {
			case check.Level == finding.Unknown:
				got = append(got, "?")
			case check.Level == finding.Fail:
				got = append(got, "!"+string(check.Code))
			case check.Code != "":
				got = append(got, string(check.Code))
			}
			if check.About == "" || check.Text == "" || (check.Code == "") != (check.Level <= finding.Unknown) {
				t.Errorf("%s: %+v", name, check)
			}
		}
		slices.Sort(got)
		want := strings.Fields(c.want)
		slices.Sort(want)
		if !slices.Equal(got, want) {
			t.Errorf("%s: %q, want %q", name, got, want)
		}
	}
}

// TestDoctorSample looks at tables of all kinds and sizes.
func TestDoctorSample(t *testing.T) {
	t.Parallel()
	conn, err := pgx.Connect(t.Context(), sandbox.Database(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(context.WithoutCancel(t.Context())) })
	exec := func(statements ...string) {
		t.Helper()
		for _, sql := range statements {
			if _, err := conn.Exec(t.Context(), sql); err != nil {
				t.Fatalf("%s: %v", sql, err)
			}
		}
	}
	cfg := slot.Config{Table: examined}
	for _, c := range []struct {
		ddl, payloadType, value string
		rows                    int
		want                    PayloadSample
	}{
		{`CREATE TABLE outbox (id int, payload jsonb)`, "jsonb", `'{"a": 1}'::jsonb`, 3, PayloadSample{Rows: 3, Whole: true, LargestBytes: 8}},
		{`CREATE TABLE outbox (id int, payload bytea)`, "bytea", `'\x00ff'::bytea`, 2, PayloadSample{Rows: 2, Whole: true, LargestBytes: 2}},
		{`CREATE TABLE outbox (id int, payload text)`, "text", `repeat('é', 500000)`, 1, PayloadSample{Rows: 1, Whole: true, LargestBytes: 1000000}},
		{`CREATE TABLE outbox (id int, payload text)`, "text", `NULL::text`, 1, PayloadSample{Rows: 1, Whole: true}},
		{`CREATE TABLE outbox (id int, payload text)`, "text", `'x'`, 0, PayloadSample{Whole: true}},
		{`CREATE TABLE outbox (id int, payload text) PARTITION BY RANGE (id); CREATE TABLE leaf PARTITION OF outbox DEFAULT`, "text", `'abc'`, 4, PayloadSample{Rows: 4, Whole: true, LargestBytes: 3}},
	} {
		exec(`DROP TABLE IF EXISTS outbox`, c.ddl)
		if _, err := conn.Exec(t.Context(), `INSERT INTO outbox SELECT n, `+c.value+` FROM generate_series(1, $1::int) n`,
			c.rows); err != nil {
			t.Fatal(err)
		}
		got, err := samplePayloads(t.Context(), conn, cfg, c.payloadType)
		if err != nil {
			t.Fatal(err)
		}
		if d := cmp.Diff(c.want, *got); d != "" {
			t.Errorf("%s: %s", c.ddl, d)
		}
	}
	exec(`DROP TABLE outbox`, `CREATE TABLE outbox (id int, payload text) WITH (fillfactor = 10)`,
		`INSERT INTO outbox SELECT n, repeat('x', 500) FROM generate_series(1, 5000) n`)
	if got, err := samplePayloads(t.Context(), conn, cfg, "text"); err != nil || got.Whole || got.Rows == 0 || got.Rows > 2500 ||
		got.LargestBytes != 500 {
		t.Errorf("of a large table: %+v, %v", got, err)
	}
}

func TestRefusedReplicationOnRDSNamesTheParameter(t *testing.T) {
	t.Parallel()
	for provider, named := range map[slot.Provider]bool{"Amazon RDS": true, "Amazon Aurora": true, "Cloud SQL": false, "": false} {
		j := postgresJudge{Postgres: wellExamined()}
		j.Provider, j.Replication = provider, &pgconn.PgError{Code: "28P01", Message: "password authentication failed"}
		j.replication()
		if fix := j.List[0].Fix; strings.Contains(fix, "rds.iam_auth_for_replication=1") != named {
			t.Errorf("%q: %s", provider, fix)
		}
	}
}
