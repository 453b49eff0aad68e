package workflow_test

import (
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/test/harness"
)

const seedID = "7b1c9f3e-0000-4000-8000-1234567890ab"

// publish runs a relay until it has stored the event with this id, as the stream's nth message.
func (s *shop) publish(flags, id string, n int) *command {
	s.t.Helper()
	relay := s.start("run" + flags)
	s.Exec(`INSERT INTO outbox (id, topic, payload) VALUES (` + quote.SQL(id) + `, 'a', '{}')`)
	s.WaitCount(n)
	if all := s.Messages(); len(all) != n || all[n-1].ID != id {
		s.t.Fatalf("want %s as message %d, got %+v", id, n, all)
	}
	relay.stop()
	sandbox.WaitFor(s.t, harness.Limit, "the slot is released", func() (bool, error) {
		return s.text("SELECT count(*)::text FROM pg_replication_slots WHERE active AND slot_name = "+quote.SQL(s.Slot)) == "0", nil
	})
	return relay
}

func (s *shop) newID() string { return s.text("SELECT gen_random_uuid()::text") }

func (s *shop) editStream(change func(*jetstream.StreamConfig)) {
	s.t.Helper()
	stream, err := s.JS.Stream(s.t.Context(), s.StreamName)
	if err == nil {
		config := stream.CachedInfo().Config
		change(&config)
		_, err = s.JS.UpdateStream(s.t.Context(), config)
	}
	if err != nil {
		s.t.Fatal(err)
	}
}

// recreate leaves the database as DROP DATABASE and CREATE DATABASE would.
func (s *shop) recreate() {
	s.loseSlot()
	s.Exec("DROP TABLE outbox; DROP PUBLICATION outbox_relay; DROP SCHEMA relay_state CASCADE")
}

func TestSetupWhereNoEventCanBeLost(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newApp(t, "")
	s.publish("", s.newID(), 1)
	for i, disturb := range []func(){
		func() { s.do("slot drop --force --drop-publication", 0, "") },
		s.recreate,
		func() { // a schema dump has the publication's comment, and no rows
			comment := s.text("SELECT obj_description(oid, 'pg_publication') FROM pg_publication")
			s.recreate()
			s.do("outbox create", 0, "")
			s.Exec("CREATE PUBLICATION outbox_relay FOR TABLE outbox WITH (publish = 'insert', publish_via_partition_root)")
			s.Exec("COMMENT ON PUBLICATION outbox_relay IS " + quote.SQL(comment))
		},
	} {
		disturb()
		s.do("setup --on-slot-lost repair"+s.mapping, 0, "next: relay run")
		if log := s.publish(" --on-slot-lost repair", s.newID(), i+2).String(); strings.Contains(log, "slot_gap") || strings.Contains(log, "setup_lost") {
			t.Fatalf("case %d: %s", i, log)
		}
	}
}

func TestSetupRefusesWhereEventsMayBeLost(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const write = "INSERT INTO outbox (topic, payload) VALUES ('a', '{}')"
	for name, statements := range map[string][]string{
		"undelivered row": {write},
		"deleted at once": {write + "; DELETE FROM outbox", "VACUUM outbox", "DROP SCHEMA relay_state CASCADE"},
		"truncated":       {write, "TRUNCATE outbox"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newApp(t, "")
			s.publish("", seedID, 1)
			s.do("slot drop --force --drop-publication", 0, "")
			for _, statement := range statements {
				s.Exec(statement)
			}
			s.do("setup --on-slot-lost repair"+s.mapping, 1, "is gone")
		})
	}
}

// pg_restore --clean loads the rows before it creates the publication again. Before version 18 the slot cannot read
// those.
func TestSetupAfterARestoreInPlace(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newApp(t, "")
	s.Exec("DROP PUBLICATION outbox_relay")
	s.Exec("INSERT INTO outbox (topic, payload) VALUES ('a', '{}')")
	s.Exec("CREATE PUBLICATION outbox_relay FOR TABLE outbox WITH (publish = 'insert', publish_via_partition_root)")
	if s.text("SELECT (current_setting('server_version_num')::int < 180000)::text") == "true" {
		s.do("setup", 1, "try: relay repair")
	}
	s.do("setup --reset --yes", 0, "next: relay run")
	s.publish("", seedID, 1)
}

// The commands of docs/development.md, in the order of the page.
func TestDevelopmentPage(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	page, err := os.ReadFile("../../docs/development.md")
	if err != nil {
		t.Fatal(err)
	}
	var lines []string
	for _, found := range regexp.MustCompile(`(?m)^ *((?:relay|pg_dump) .*)`).FindAllStringSubmatch(string(page), -1) {
		lines = append(lines, found[1])
	}
	if len(lines) != 6 {
		t.Fatalf("want setup, run, reset, two commands for seeds, and dump: %q", lines)
	}
	setup, run, reset := lines[0][len("relay "):], lines[1][len("relay run"):], lines[2][len("relay "):]
	s := newApp(t, "")
	s.do(setup, 0, "next: relay run")
	s.publish(run, seedID, 1)
	s.Exec("TRUNCATE outbox")
	s.do(reset, 0, "processed_events")
	s.publish(run, seedID, 1)

	// One command has dropped, migrated and seeded the database, with an id that the stream has.
	s.recreate()
	s.do("outbox create", 0, "")
	s.Exec(`INSERT INTO outbox (id, topic, payload) VALUES ('` + seedID + `', 'a', '{"seed": 2}')`)
	s.paste(lines[3]+s.mapping, 0, "next: relay run")
	s.paste(lines[4], 0, "1 event was sent")
	if all := s.Messages(); len(all) != 1 || all[0].ID != seedID {
		t.Fatalf("want the seed, got %+v", all)
	}
	lacks(t, s.publish(run, s.newID(), 2).String(), "level=WARN", "level=ERROR")
	s.do("verify", 0, "BALANCED")

	dir, _, err := sandbox.FullPostgres(t.Context(), sandbox.PG(t).Major())
	if err != nil {
		t.Skipf("the dump needs PostgreSQL's client programs: %v", err)
	}
	words := append(strings.Fields(lines[5]), s.url)
	dump, err := exec.CommandContext(t.Context(), filepath.Join(dir, words[0]), words[1:]...).CombinedOutput()
	if err != nil || strings.Contains(string(dump), "relay_state") || strings.Contains(string(dump), "PUBLICATION") {
		t.Fatalf("%v\n%s", err, dump)
	}
	s.recreate()
	s.Exec(regexp.MustCompile(`(?m)^\\.*`).ReplaceAllString(string(dump), "") + "RESET ALL") // without the commands for psql
	s.do(setup+s.mapping, 0, "next: relay run")
	s.publish(run, s.newID(), 3)
}

func TestResetDeliversTheSameIDsAgain(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, others := range []int{0, 1} {
		t.Run(fmt.Sprint(others, " foreign messages"), func(t *testing.T) {
			t.Parallel()
			s := newApp(t, " --header Shop=a")
			if others > 0 {
				s.editStream(func(c *jetstream.StreamConfig) {
					c.Subjects, c.Duplicates = append(c.Subjects, "other_"+s.Slot), 2*time.Second
				})
				if _, err := s.JS.Publish(t.Context(), "other_"+s.Slot, nil); err != nil {
					t.Fatal(err)
				}
			}
			s.publish("", seedID, others+1)
			if s.do("setup --reset", 1, "add --yes"); s.Count() != others+1 {
				t.Fatal("a reset without consent has deleted messages")
			}
			s.Exec("TRUNCATE outbox")
			batches := s.check("", "batches").Text
			if s.do("setup --reset --yes", 0, "processed_events"); s.Count() != others {
				t.Fatalf("%d messages are left", s.Count())
			}
			s.publish("", seedID, others+1)
			if header := s.Messages()[others].Header; !slices.Equal(header["Shop"], []string{"a"}) {
				t.Errorf("the set-up is forgotten: %v", header)
			}
			if after := s.check("", "batches").Text; after != batches {
				t.Errorf("the stream's batches were %q, and are %q", batches, after)
			}
			s.do("verify", 0, "")
			s.start("run").await("msg=leading")
			s.do("setup --reset --yes", 1, "nothing was reset")
		})
	}
}

func TestSerialIDsBeginAgain(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const table = "CREATE TABLE outbox (id bigserial PRIMARY KEY, topic text NOT NULL, payload jsonb NOT NULL)"
	s := newApp(t, "")
	s.recreate()
	s.Exec(table)
	s.do("setup"+s.mapping, 0, "schema relay_state created")
	s.publish("", s.text("SELECT nextval('outbox_id_seq')::text"), 1)
	s.recreate()
	s.Exec(table)
	s.do("setup"+s.mapping, 0, "serial ids may have begun again")
	s.start("repair --dry-run").await("serial ids may have begun again")
}

func TestLostSetup(t *testing.T) {
	t.Parallel()
	s := newApp(t, " --header Shop=a")
	s.publish("", s.newID(), 1)
	s.Exec("DROP TABLE relay_state.ledger, relay_state.slots")
	s.do("slot create", 0, "setup_lost")
	s.do("run"+s.mapping, 2, `give headers`)
	s.do("setup"+s.mapping, 1, "stored set-up of slot")
	s.do("setup", 1, "stored set-up of slot")
	id := s.newID()
	if log := s.publish(s.mapping+" --header Shop=a", id, 2).String(); strings.Count(log, "code=setup_lost") != 1 {
		t.Errorf("want one warning: %s", log)
	}
	if log := s.publish("", s.newID(), 3).String(); strings.Contains(log, "setup_lost") {
		t.Errorf("the set-up is not stored again: %s", log)
	}
	for _, m := range s.Messages() {
		if !slices.Equal(m.Header["Relay-Id"], []string{m.ID}) || m.Header["Shop"] == nil {
			t.Errorf("%+v", m)
		}
	}
}

// relay cannot write the publication's comment, so only the stream shows that a set-up was stored.
func TestLostSetupOfAnotherRolesPublication(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newApp(t, " --header Shop=a")
	s.publish("", s.newID(), 1)
	s.Exec("DROP SCHEMA relay_state CASCADE; COMMENT ON PUBLICATION outbox_relay IS NULL; CREATE ROLE " + s.Slot + " LOGIN REPLICATION PASSWORD 'p';" +
		"GRANT SELECT ON outbox TO " + s.Slot + "; GRANT CREATE ON DATABASE " + s.text("SELECT quote_ident(current_database())") + " TO " + s.Slot)
	address, err := url.Parse(s.url)
	if err != nil {
		t.Fatal(err)
	}
	address.User = url.UserPassword(s.Slot, "p")
	s.url = address.String()
	s.do("run"+s.mapping, 2, "stored set-up of slot")
	s.do("setup"+s.mapping, 1, "stored set-up of slot")
	if s.publish(s.mapping+" --header Shop=a", s.newID(), 2); s.Messages()[1].Header["Relay-Id"] == nil {
		t.Error("the id header is gone")
	}
}

func TestSlotCreateAddsTheIDHeader(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newShop(t)
	s.do("slot create"+s.mapping, 0, "")
	if s.deliver(""); s.Messages()[0].Header["Relay-Id"] == nil {
		t.Error("a new set-up has no id header")
	}
}

func TestExistingSetupKeepsItsMessages(t *testing.T) {
	t.Parallel()
	s := newApp(t, "")
	s.Exec("UPDATE relay_state.slots SET value = value - 'id_header' WHERE section = 'setup'")
	s.do("setup", 0, "")
	if s.publish("", seedID, 1); s.Messages()[0].Header["Relay-Id"] != nil {
		t.Error("an earlier release's set-up has got a new header")
	}
}

func TestOwnerCanReadTheState(t *testing.T) {
	t.Parallel()
	s := newApp(t, "")
	s.Exec("CREATE ROLE " + s.Slot + "; ALTER DATABASE " + s.text("SELECT quote_ident(current_database())") + " OWNER TO " + s.Slot)
	const dump = "TABLE relay_state.slots; TABLE relay_state.ledger; TABLE relay_state.ledger_id_seq"
	s.Exec("SET ROLE " + s.Slot + "; " + dump + "; RESET ROLE")
	s.Exec("REVOKE USAGE ON SCHEMA relay_state FROM pg_database_owner")
	fix := s.check("", "backup").Fix
	if !strings.HasSuffix(fix, "as "+s.text("SELECT current_user")) { // the database's owner cannot run it
		t.Errorf("the fix does not name the owner of relay_state: %s", fix)
	}
	s.Exec(fix)
	s.Exec("SET ROLE " + s.Slot + "; " + dump + "; RESET ROLE")
}

func TestPlainMessagesCanBeForwarded(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newApp(t, " --fence plain")
	s.Exec("INSERT INTO outbox (topic, payload) SELECT 'a', '{}' FROM generate_series(1, 20)")
	s.publish("", seedID, 21)
	for _, m := range s.Messages() {
		for name := range m.Header {
			if strings.HasPrefix(name, "Nats-") && name != "Nats-Msg-Id" {
				t.Fatalf("%+v", m)
			}
		}
	}
	s.Exec("DROP SCHEMA relay_state CASCADE")
	s.do("run"+s.mapping, 2, "--fence none or plain")
}

func TestChangedStreamSettings(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newApp(t, "")
	relay := s.start("run --listen 127.0.0.1:0").await("msg=leading")
	s.editStream(func(c *jetstream.StreamConfig) {
		c.MaxBytes, c.Discard = 1<<20, jetstream.DiscardOld
		c.RePublish = &jetstream.RePublish{Source: ">", Destination: "copy_" + s.Slot + ".>"}
	})
	const changes = "max_bytes from unlimited to 1048576, discard from new to old"
	s.do("status --json", 0, changes)
	s.do("status --json", 0, "stream_republish")
	relay.awaitWithPage(changes).await("code=stream_republish")
	s.do("setup", 0, "")
	s.do("stream accept", 0, changes)
	if out := s.do("status --json", 0, ""); strings.Contains(out, "stream_changed") {
		t.Error(out)
	}
}

// awaitWithPage keeps the status page open, so that the relay inspects its stream more often than once a minute.
func (c *command) awaitWithPage(text string) *command {
	c.t.Helper()
	address := regexp.MustCompile(`http://127\.0\.0\.1:\d+`).FindString(c.String())
	sandbox.WaitFor(c.t, harness.Limit, "relay logs "+text, func() (bool, error) {
		request, err := http.NewRequestWithContext(c.t.Context(), http.MethodGet, address, nil)
		if err != nil {
			return false, err
		}
		request.Close = true
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return false, err
		}
		return strings.Contains(c.String(), text), response.Body.Close()
	})
	return c
}
