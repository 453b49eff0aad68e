package commands

import (
	"regexp"
	"strings"
	"testing"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
)

// The roles of a Data API belong to the cluster, so the inbox is on a server of its own.
func TestVerifyWarnsOfExposedInbox(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{})
	sandbox.Require(t, err)
	t.Cleanup(func() { _ = pg.Close() })
	b := newBilling(newWorld(t), pg.URL("postgres"), inbox.ConsumerConfig("billing"))
	exec := func(sql string) {
		t.Helper()
		_, err := b.pool.Exec(t.Context(), sql)
		b.check(err)
	}
	exec(`CREATE ROLE anon; CREATE ROLE authenticated; CREATE ROLE service;
		ALTER TABLE inbox_held OWNER TO service; ALTER TABLE inbox_dead OWNER TO service;
		GRANT ALL ON inbox_held, inbox_dead TO anon, authenticated`)
	const verify = "verify --effects --consumer billing"

	b.prints(verify+" --json", `"fix": "REVOKE ALL ON public.inbox_dead, public.inbox_held FROM anon, authenticated;`)
	got := b.must(verify).stdout
	warning := regexp.MustCompile(`(?s)warning: the clients of the Data API.*\n +(REVOKE .*-- as (\w+),[^\n]*)`)
	found := warning.FindStringSubmatch(got)
	if found == nil {
		t.Fatalf("verify has not warned:\n%s", got)
	}
	exec("SET LOCAL ROLE " + found[2] + "; " + found[1])
	left := b.column(`SELECT table_name::text FROM information_schema.table_privileges
		WHERE grantee IN ('anon', 'authenticated')`)
	if len(left) > 0 {
		t.Errorf("the REVOKE has left privileges on %q", left)
	}
	if got := b.must(verify).stdout; strings.Contains(got, "warning") {
		t.Errorf("after the REVOKE:\n%s", got)
	}
}
