package inbox

import (
	"context"
	"database/sql"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/outbox"
)

// A server that is no replica has nothing to wait for. The tests with a replica are in the folder test.
func TestWaitForPrimary(t *testing.T) {
	t.Parallel()
	pool, url := shop(t)
	db, err := sql.Open("pgx", url)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	var system string
	if err := pool.QueryRow(t.Context(), `SELECT system_identifier::text FROM pg_control_system()`).Scan(&system); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	for position, says := range map[string]string{
		"outbox_relay@" + system + " FFFFFFFF/0 0": "",
		"outbox_relay@7 0/1 0":                     "another PostgreSQL cluster",
		"":                                         "no position",
	} {
		m := Message{ID: "e1", Position: position}
		for _, err := range []error{WaitFor(ctx, pool, m), WaitForSQL(ctx, db, m)} {
			if says == "" && err != nil || says != "" && (err == nil || !strings.Contains(err.Error(), says)) {
				t.Errorf("position %q: %v, want %q", position, err, says)
			}
			if errors.Is(err, ErrOtherCluster) != strings.Contains(position, "@7 ") {
				t.Errorf("position %q: %v", position, err)
			}
		}
	}
}

// Aurora refuses the functions that report the replay position. Its writer needs none, and its reader gets an error that says so.
func TestWaitForAurora(t *testing.T) {
	t.Parallel()
	pool, _ := shop(t)
	replace := func(function, returns, body string) { // in this database only
		execAll(t, pool, `ALTER FUNCTION pg_catalog.`+function+`() RENAME TO built_in_`+function,
			`CREATE FUNCTION pg_catalog.`+function+`() RETURNS `+returns+` LANGUAGE plpgsql AS $$BEGIN `+body+`; END$$`)
		pool.Reset() // a prepared statement keeps the former function
	}
	replace("pg_last_wal_replay_lsn", "pg_lsn", `RAISE feature_not_supported`)
	replace("pg_last_xact_replay_timestamp", "timestamptz", `RAISE feature_not_supported`)
	var m Message
	if err := pool.QueryRow(t.Context(), `SELECT 'outbox_relay@' || system_identifier || ' 0/1 0' FROM pg_control_system()`).Scan(&m.Position); err != nil {
		t.Fatal(err)
	}
	if err := WaitFor(t.Context(), pool, m); err != nil {
		t.Errorf("on the writer: %v", err)
	}
	replace("pg_is_in_recovery", "boolean", `RETURN true`)
	if err := WaitFor(t.Context(), pool, m); err == nil || !strings.Contains(err.Error(), "read from the writer") {
		t.Errorf("on a reader: %v", err)
	}
}

// A repaired event has an end of the WAL as its position. An idle replica never passes that, so a handler would stall.
func TestWaitForAsksUntilAPositionThatAReplicaPasses(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ lsn, repaired, want string }{
		{"0/2018", "", "0/2018"},
		{"0/2100", "true", "0/20FF"},
		{"0/2018", "true", "0/1FFF"},
		{"0/2028", "true", "0/1FFF"},
	} {
		header := map[string][]string{outbox.HeaderRepaired: {c.repaired}}
		msg := Message{Position: "slot@7 " + c.lsn + " 0", Header: header}
		var asked []string
		err := waitFor(t.Context(), msg, func(lsn string, to ...any) error {
			asked = append(asked, lsn)
			reflect.ValueOf(to[0]).Elem().SetString("7")
			reflect.ValueOf(to[1]).Elem().SetBool(len(asked) == 2)
			return nil
		})
		if err != nil || len(asked) != 2 || asked[1] != c.want {
			t.Errorf("%+v: the replica is asked for %v: %v", c, asked, err)
		}
	}
}
