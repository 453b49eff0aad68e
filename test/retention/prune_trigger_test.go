package retention

import (
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// Triggers of each kind find a table by the role's search_path. An operator in that path must not replace one of relay's statement.
func TestPruneTriggersHaveTheRolesPath(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, pooled := range map[string]bool{"direct": false, "pooled": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := harness.New(t, harness.Config{Stream: harness.Window100ms})
			w.Exec(`CREATE TABLE fired (name text);
				CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO fired VALUES (TG_NAME); RETURN OLD; END $$;
				CREATE TRIGGER before_statement BEFORE DELETE ON outbox EXECUTE FUNCTION note();
				CREATE TRIGGER before_row BEFORE DELETE ON outbox FOR EACH ROW EXECUTE FUNCTION note();
				CREATE TRIGGER after_statement AFTER DELETE ON outbox EXECUTE FUNCTION note();
				CREATE CONSTRAINT TRIGGER at_commit AFTER DELETE ON outbox INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION note()`)
			w.Start()
			fixture.Insert(w, 1, 2)
			w.WaitCount(2)
			fixture.Aged(t, w)
			w.Exec(`DO $$ DECLARE kind text; BEGIN
				FOREACH kind IN ARRAY '{tid,oid,int8}'::text[] LOOP
					EXECUTE format('CREATE FUNCTION never(%1$s, %1$s) RETURNS boolean RETURN false;
						CREATE OPERATOR = (FUNCTION = never, LEFTARG = %1$s, RIGHTARG = %1$s)', kind);
				END LOOP;
				EXECUTE format('ALTER DATABASE %I SET search_path = public, pg_catalog', current_database());
			END $$`)
			database := w.Database
			if pooled {
				database = sandbox.Pooled(t, database)
			}
			w.MustDo("outbox", "prune", "--database-url="+database, "--older-than=100ms")
			var left int
			var fired string
			err := w.Conn.QueryRow(t.Context(), `SELECT (SELECT count(*) FROM outbox), string_agg(DISTINCT name, ' ') FROM fired`).Scan(&left, &fired)
			if err != nil || left != 0 || fired != "after_statement at_commit before_row before_statement" {
				t.Errorf("%d rows are left, and these triggers have fired: %s (%v)", left, fired, err)
			}
		})
	}
}

// A repair takes that note for proof that relay itself has deleted the last delivered row.
func TestDryRunNotesNoPrune(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{})
	s.CreatedAt = "now() - interval '2 h'"
	s.Deliver(3, fixture.NoAudit)
	s.Stop()
	const noted = `EXISTS (SELECT FROM relay_state.slots WHERE section = 'pruned')`
	if s.MustDo("outbox", "prune", "--older-than=1h", "--dry-run"); s.Text(noted) == "true" {
		t.Error("a dry run has noted a prune")
	}
	if s.MustDo("outbox", "prune", "--older-than=1h"); s.Text(noted) != "true" {
		t.Error("a prune has left no note")
	}
}
