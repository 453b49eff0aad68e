package inbox

import (
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// A stranger's row in inbox_held would reach the handler. Serve says so, consumes all the same, and leaves the
// privileges alone.
func TestServeWarnsOfExposedTables(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.exec(`GRANT INSERT ON ALL TABLES IN SCHEMA public TO PUBLIC`)
	exposed := m.deploy(Service{})
	m.publishMany(1, 1)
	m.expect(1, 1)
	m.must(exposed.stop())
	m.until(`SELECT has_table_privilege('public', 'inbox_held', 'INSERT')`)

	warning := regexp.MustCompile(`level=WARN .*every role \(PUBLIC\) can insert.* fix=(".*")`)
	found := warning.FindStringSubmatch(exposed.log.String())
	if found == nil {
		t.Fatal("Serve has not warned")
	}
	fix, err := strconv.Unquote(found[1])
	m.must(err)
	m.exec(fix)
	m.until(`SELECT array_agg(tablename::text) = '{effects}' FROM pg_tables WHERE schemaname = 'public'
		AND has_table_privilege('public', format('%I.%I', schemaname, tablename), 'INSERT')`)
	if log := m.deploy(Service{}).log.String(); strings.Contains(log, "level=WARN") {
		t.Errorf("after the REVOKE:\n%s", log)
	}
}
