package slot

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
)

func TestClassifyBySQLState(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		code      string
		permanent bool
		advice    string
	}{
		{"28000", true, "pg_hba.conf"},
		{"28P01", true, "password"},
		{"28ABC", true, "login"},
		{"3D000", true, "database"},
		{"42501", true, "REPLICATION"},
		{"08P01", true, "directly"},
		{"55000", true, "wal_level"},
		{"53400", true, "max_replication_slots"},
		{"53300", false, "max_wal_senders"},
		{"55006", false, "another relay"},
		{"57P01", false, "stopping"},
		{"57P02", false, "stopping"},
		{"57P03", false, "starting"},
		{"08006", false, "network"},
		{"42704", false, "doctor"},
		{"25006", false, "primary"},
		{"XX000", false, ""},
	} {
		err := fmt.Errorf("open: %w", &pgconn.PgError{Code: c.code, Message: "secret"})
		wantFix(t, err, c.permanent, c.advice)
		if fix := Explain(err).Fix; strings.Contains(fix, "secret") || strings.Contains(fix, "\n") {
			t.Errorf("%s: %q", c.code, fix)
		}
	}
}

func TestClassifyOthers(t *testing.T) {
	t.Parallel()
	_, parse := pgx.ParseConfig("postgres://u:hunter2@h:notaport/db")
	for name, c := range map[string]struct {
		err       error
		permanent bool
		advice    bool
	}{
		"cancelled": {context.Canceled, false, false},
		"deadline":  {context.DeadlineExceeded, false, true},
		"refused":   {&net.OpError{Op: "dial", Err: errors.New("x")}, false, true},
		"url":       {parse, true, true},
		"unknown":   {errors.New("x"), false, false},
		"explained": {fmt.Errorf("drop: %w", &finding.Error{Err: ErrSlotActive, Fix: "stop it"}), false, true},
	} {
		permanent, fix := Permanent(c.err), Explain(c.err).Fix
		if permanent != c.permanent || (fix != "") != c.advice || strings.Contains(fix, "hunter2") {
			t.Errorf("%s: %v, %q", name, permanent, fix)
		}
	}
}

// Only a host that does not exist sends the operator to the URL. The errors come through the driver, which wraps them.
func TestFailedConnectionNamesItsCause(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		err       error
		text, fix string
	}{
		{&net.DNSError{Name: "db1", IsNotFound: true}, "host db1 is not known", "check host"},
		{&net.DNSError{Name: "db1", IsTimeout: true}, "the DNS lookup of host db1 has timed out", "DNS servers"},
		{&net.DNSError{Name: "db1", Err: "server misbehaving"}, "the DNS lookup of host db1 has failed: server misbehaving", "DNS servers"},
		{&net.DNSError{Name: "db1", Err: "read udp a:1->b:53: read: connection refused"}, "the DNS lookup of host db1 has failed: connection refused", "DNS servers"},
		{&net.OpError{Op: "remote error", Err: errors.New("tls: expired certificate")}, "tls: expired certificate", "sslcert"},
	} {
		config, err := pgconn.ParseConfig("host=db1")
		if err != nil {
			t.Fatal(err)
		}
		config.LookupFunc = func(context.Context, string) ([]string, error) { return nil, c.err }
		_, err = pgconn.ConnectConfig(t.Context(), config)
		if got := Explain(err); got.Text != c.text {
			t.Errorf("%v is reported as %q, want %q", c.err, got.Text, c.text)
		}
		wantFix(t, err, false, c.fix)
	}
}

func TestClassifyRefusalsOfAServer(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := newSlotDatabase(t)
	for _, c := range []struct {
		change    func(*pgx.ConnConfig)
		permanent bool
		says      string
	}{
		{func(c *pgx.ConnConfig) { c.Password = "hunter2" }, true, "password"},
		{func(c *pgx.ConnConfig) { c.Database = "nowhere" }, true, "database"},
		{func(c *pgx.ConnConfig) { c.Port, c.Fallbacks = 1, nil }, false, "reached"},
	} {
		cc := b.cc.Copy()
		c.change(cc)
		_, err := Create(b.ctx(), cc, b.cfg, CreateOptions{})
		wantFix(t, err, c.permanent, c.says)
		if err != nil && strings.Contains(err.Error(), "hunter2") {
			t.Errorf("the error has the password: %v", err)
		}
	}
	b.wantNothingLeft()
}

// A pooler that does not know the parameter refuses the replication connection, although it accepted the ordinary one.
func TestPoolerThatRefusesReplication(t *testing.T) {
	t.Parallel()
	b := newSlotDatabase(t)
	listener, err := net.Listen("tcp", "127.0.0.1:0") //nolint:noctx // closed by the test
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			backend := pgproto3.NewBackend(conn, conn)
			if _, err := backend.ReceiveStartupMessage(); err == nil {
				backend.Send(&pgproto3.ErrorResponse{Severity: "FATAL", Code: "08P01", Message: "unsupported startup parameter: replication"})
				_ = backend.Flush()
			}
			_ = conn.Close()
		}
	}()
	t.Cleanup(func() { _ = listener.Close(); <-done })
	cc := b.cc.Copy()
	cc.Fallbacks = nil
	cc.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, network, addr)
	}
	pooled := cc.Copy()
	port := listener.Addr().(*net.TCPAddr).Port
	pooled.Host, pooled.Port = "127.0.0.1", uint16(port)
	_, err = (&creation{cc: pooled, cfg: b.cfg, conn: b.conn, started: time.Now()}).makeSlot(b.ctx())
	wantFix(t, err, true, "directly")
	b.wantNothingLeft()
}

func TestLeastPrivileges(t *testing.T) {
	t.Parallel()
	b := newSlotDatabase(t)
	role := sandbox.Name(t)
	b.exec(`CREATE ROLE ` + role + ` LOGIN PASSWORD 'pw'`)
	b.insert(1)
	t.Cleanup(func() { b.exec(`DROP OWNED BY `+role, `DROP ROLE `+role) })
	cc := b.cc.Copy()
	cc.User, cc.Password = role, "pw"
	conn := connect(t, cc)

	s, err := Inspect(b.ctx(), conn, b.cfg)
	if err != nil || s.SystemID == "" || s.CanReplicate || s.Role != role {
		t.Fatalf("inspect without any right: %+v, %v", s, err)
	}
	_, err = Create(b.ctx(), cc, b.cfg, CreateOptions{})
	wantFix(t, err, false, "CREATE PUBLICATION")
	b.exec(`CREATE PUBLICATION ` + b.cfg.Publication + ` FOR TABLE outbox WITH (publish = 'insert')`)
	_, err = Create(b.ctx(), cc, b.cfg, CreateOptions{})
	wantFix(t, err, true, "REPLICATION")
	b.exec(`ALTER ROLE ` + role + ` REPLICATION`)
	created, err := Create(b.ctx(), cc, b.cfg, CreateOptions{})
	if err != nil || created.EarlierRows != nil || sqlState(created.EarlierUnknown) != "42501" {
		t.Errorf("create without SELECT: %+v, %v", created, err)
	}
	if err := Drop(b.ctx(), conn, b.cfg, DropOptions{}); err != nil {
		t.Error(err)
	}
	b.exec(`GRANT SELECT ON outbox TO ` + role)
	created, err = Create(b.ctx(), cc, b.cfg, CreateOptions{})
	if err != nil || created.EarlierRows == nil || *created.EarlierRows != 1 || created.MarkSQL == "" {
		t.Errorf("create with SELECT: %+v, %v", created, err)
	}
	b.wantFindings("slot_unmarked")
	b.exec(created.MarkSQL) // as the owner of the publication
	b.wantFindings()
	if err := Drop(b.ctx(), conn, b.cfg, DropOptions{}); err != nil {
		t.Error(err)
	}
	// With the publication: the owner of the table, CREATE on the database.
	b.exec(`DROP PUBLICATION `+b.cfg.Publication, `ALTER TABLE outbox OWNER TO `+role,
		`GRANT CREATE ON DATABASE "`+b.cc.Database+`" TO `+role)
	if created, err = Create(b.ctx(), cc, b.cfg, CreateOptions{}); err != nil || !created.PublicationCreated {
		t.Errorf("create as the owner: %+v, %v", created, err)
	}
	if err := Drop(b.ctx(), conn, b.cfg, DropOptions{Publication: true, Force: true}); err != nil {
		t.Error(err)
	}
	b.wantNothingLeft()
}
