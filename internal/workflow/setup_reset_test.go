package workflow_test

import (
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/harness"
)

// ownPostgres starts a server that no other test uses.
func ownPostgres(t *testing.T, fresh bool) *sandbox.Postgres {
	t.Helper()
	pg, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{Major: sandbox.PG(t).Major(), Fresh: fresh})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = pg.Close() })
	return pg
}

// on returns a shop with the same slot name and stream, in another database.
func (s *shop) on(pg *sandbox.Postgres) *shop {
	s.t.Helper()
	w := harness.New(s.t, harness.Config{Postgres: pg, NoSlot: true})
	w.Slot, w.StreamName = s.Slot, s.StreamName
	return &shop{World: w, t: s.t, url: w.Database, mapping: s.mapping}
}

// inventory lists what a reset destroys.
func (s *shop) inventory() string {
	s.t.Helper()
	return s.Stream().CachedInfo().Created.String() + strings.Join(s.IDs(), " ") + s.text(`SELECT concat(
		(SELECT count(*) FROM pg_replication_slots WHERE database = current_database()), (SELECT array_agg(oid) FROM pg_publication),
		(SELECT count(*) FROM relay_state.slots))`)
}

func TestResetSparesTheStreamOfAnotherCluster(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	production := newApp(t, "")
	production.publish("", seedID, 1)
	system, before := production.text("SELECT system_identifier::text FROM pg_control_system()"), production.inventory()

	local := production.on(ownPostgres(t, true))
	local.Exec(writeEvent)
	lacks(t, local.do("setup"+local.mapping, 1, system), "--reset", "--take-over")
	for line := range strings.Lines(local.do("setup --reset --yes"+local.mapping, 1, system)) {
		if strings.Contains(line, "relay setup") {
			t.Errorf("the refusal prints a command: %s", line)
		}
	}
	local.do("setup --take-over"+local.mapping, 2, "--reset")
	if after := production.inventory(); after != before {
		t.Fatalf("before: %s\nafter:  %s", before, after)
	}

	// Another slot has a message under relay's subjects, and another service with the same slot name has one under its
	// own.
	production.editStream(func(c *jetstream.StreamConfig) {
		c.Subjects, c.Duplicates = append(c.Subjects, "other_"+local.Slot), 100*time.Millisecond
	})
	for _, other := range [][2]string{{local.Subject("a"), "billing"}, {"other_" + local.Slot, local.Slot}} {
		header := nats.Header{outbox.HeaderMsgID: {other[1]}, outbox.HeaderPosition: {other[1] + "@" + system + " 0/10 0"}}
		if _, err := local.JS.PublishMsg(t.Context(), &nats.Msg{Subject: other[0], Header: header}); err != nil {
			t.Fatal(err)
		}
	}
	lacks(t, local.do("setup --reset --yes --take-over"+local.mapping, 0, "1 message (1 from another PostgreSQL cluster)"), "--take-over")
	local.ExpectIDs([]string{"billing", local.Slot})
}

func TestSetupAndResetRefuseAStandby(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	primary := ownPostgres(t, false)
	s := newApp(t, "").on(primary)
	s.do("setup"+s.mapping, 0, "")
	s.publish("", seedID, 1)
	before := s.inventory()
	standby, err := primary.StartStandby(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer standby.Close()
	if s.Conn, err = pgx.Connect(t.Context(), s.Database); err != nil { // the backup has restarted the primary
		t.Fatal(err)
	}
	defer s.Conn.Close(t.Context())
	s.url = strings.Replace(s.url, primary.Addr(), standby.Addr(), 1)
	for _, line := range []string{"setup", "setup --on-slot-lost repair", "setup --reset --yes", "setup --reset --yes --take-over"} {
		lacks(t, s.do(line, 1, "is a standby"), "--reset", "relay repair")
	}
	if after := s.inventory(); after != before {
		t.Fatalf("before: %s\nafter:  %s", before, after)
	}
}

// Each step takes something away that the reset, or the set-up after it, needs.
func TestResetChecksBeforeItDestroys(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newApp(t, "")
	s.publish("", seedID, 1)
	role, database := s.login("REPLICATION"), s.text("SELECT quote_ident(current_database())")
	expand := strings.NewReplacer("$role", role, "$database", database).Replace
	s.Exec(expand(`ALTER TABLE outbox OWNER TO $role; ALTER PUBLICATION outbox_relay OWNER TO $role; GRANT CREATE ON DATABASE $database TO $role;
		GRANT USAGE ON SCHEMA relay_state TO $role; GRANT ALL ON ALL TABLES IN SCHEMA relay_state TO $role`))
	s.loseSlot()
	before := s.inventory()
	for _, c := range []struct{ damage, undo, refusal string }{
		{"ALTER ROLE $role NOREPLICATION", "ALTER ROLE $role REPLICATION", "not replicate"},
		{"REVOKE CREATE ON DATABASE $database FROM $role", "GRANT CREATE ON DATABASE $database TO $role", "cannot make the publication"},
		{"REVOKE DELETE ON relay_state.ledger FROM $role", "GRANT DELETE ON relay_state.ledger TO $role", "to erase the slot's state"},
		{"ALTER PUBLICATION outbox_relay OWNER TO CURRENT_USER", "ALTER PUBLICATION outbox_relay OWNER TO $role", "belongs to another role"},
		{"ALTER TABLE outbox RENAME payload TO body", "ALTER TABLE outbox RENAME body TO payload", "has no column payload"},
		{"ALTER TABLE outbox RENAME TO old; REVOKE CREATE ON SCHEMA public FROM PUBLIC", "ALTER TABLE old RENAME TO outbox", "cannot create and publish"},
	} {
		s.Exec(expand(c.damage))
		s.do("setup --reset --yes", 1, c.refusal)
		lacks(t, s.do("setup", 1, ""), "--reset")
		if after := s.inventory(); after != before {
			t.Fatalf("%s\nbefore: %s\nafter:  %s", c.damage, before, after)
		}
		s.Exec(expand(c.undo))
	}
	if sandbox.PG(t).Major() < 17 {
		s.do("setup --reset --yes --failover --change-setup", 1, "nothing was reset")
	}
	s.do("setup", 1, "relay setup --reset starts over")
	s.do("setup --reset --yes", 0, "next: relay run")
}

// Such a user could delete the stream, and then not create it again.
func TestResetChecksNATSPermissions(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	denied := &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{"$JS.API.STREAM.CREATE.*"}}}
	broker := sandbox.NATSServer(t, &server.Options{JetStream: true, StoreDir: t.TempDir(), Users: []*server.User{
		{Username: "admin", Password: "p"}, {Username: "relay", Password: "p", Permissions: denied},
	}})
	address := broker.Addr().String()
	w := harness.New(t, harness.Config{NoSlot: true, NATSURL: "nats://admin:p@" + address, NATSAddr: address})
	s := &shop{World: w, t: t, url: w.Database}
	s.do("setup --stream "+w.StreamName+" --subject "+w.Subject("{topic}"), 0, "")
	before := s.inventory()
	s.do("setup --reset --yes --nats-url nats://relay:p@"+address, 1, "may not publish to $JS.API.STREAM.CREATE.")
	if after := s.inventory(); after != before {
		t.Fatalf("before: %s\nafter:  %s", before, after)
	}
}

func TestResetPlanCountsPendingEvents(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newApp(t, "")
	s.do("setup --reset", 1, "which has no pending events")
	s.Exec("INSERT INTO outbox (topic, payload) SELECT 'a', '{}' FROM generate_series(1, 7)")
	s.do("setup --reset", 1, "with 7 pending events")
	s.publish("", seedID, 8) // the plan has consumed none
}
