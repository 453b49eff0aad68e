package inbox

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"
	"time"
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
