package slot

import (
	"io/fs"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
)

func TestAdviceFollowsTheOperation(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b, role := newSlotDatabase(t), sandbox.Name(t)
	b.exec(`CREATE ROLE `+role+` LOGIN PASSWORD 'pw'`, `ALTER TABLE outbox ENABLE ROW LEVEL SECURITY`, `GRANT SELECT ON outbox TO `+role,
		`CREATE TABLE days (n int) PARTITION BY LIST (n)`, `CREATE TABLE day PARTITION OF days FOR VALUES IN (1)`,
		`CREATE TABLE rest PARTITION OF days DEFAULT`, `ALTER TABLE days OWNER TO `+role)
	t.Cleanup(func() { b.exec(`DROP OWNED BY `+role, `DROP ROLE `+role) })
	cc := b.cc.Copy()
	cc.User, cc.Password = role, "pw"
	conn := connect(t, cc)
	run := func(sql string) error {
		_, err := conn.Exec(b.ctx(), sql)
		return err
	}
	login := func(key, value string) error {
		cc := cc.Copy()
		cc.RuntimeParams[key] = value
		_, err := pgx.ConnectConfig(b.ctx(), cc)
		if !Permanent(err) {
			t.Fatalf("%s=%s: %v", key, value, err)
		}
		return err
	}
	want := func(err error, code, advice string) {
		t.Helper()
		if fix := Explain(err).Fix; sqlState(err) != code || !strings.Contains(fix, advice) || advice == "" && fix != "" {
			t.Errorf("%v: advice %q, want %q", err, fix, advice)
		}
	}
	want(login("colour", "red"), "42704", "database URL")
	want(login("statement_timeout", "soon"), "22023", "database URL")
	want(login("log_statement", "all"), "42501", "database URL")
	want(login("options", "nonsense"), "42601", "database URL")
	want(login("replication", "database"), "42501", "REPLICATION")
	want(run(`SELECT pg_drop_replication_slot('none')`), "42501", "REPLICATION")
	want(run(`SET row_security = off; TABLE outbox`), "42501", "BYPASSRLS")
	want(run(`TABLE rest`), "42501", "privilege on this object")
	want(run(`ALTER TABLE days DETACH PARTITION day CONCURRENTLY`), "55000", "")
	want(run(`SELECT 1::no_type`), "42704", "")
	want(run(`DECLARE c CURSOR FOR TABLE days; TRUNCATE days`), "55006", "")
	want(&fs.PathError{Op: "write", Path: "sorted", Err: syscall.ENOSPC}, "", "")
	b.exec(`REVOKE CONNECT ON DATABASE "` + cc.Database + `" FROM PUBLIC`)
	want(login("application_name", "relay"), "42501", "CONNECT")
}
