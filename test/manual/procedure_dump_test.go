package manual

import (
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

// The stream has events that were committed after the dump.
func TestProcedureRestoreDump(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	p := followChecklist(t, checklist{postgres: fullPostgres(t)})
	p.judge(aftermath{})
	dump := p.dumpShop()
	p.judge(aftermath{})
	original := p.pg
	p.restoresBackup(func() {
		p.must(original.Stop(t.Context(), sandbox.Fast))
		p.loadDump(dump, p.otherCluster(original.Major()))
	}, true)
}

// The dump has all events, and the last ones are undelivered. The new server may be of a later major.
func TestProcedureMoveWithDump(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, superuser := range map[string]bool{"an administrator's set-up": false, "a superuser's set-up": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := followChecklist(t, checklist{postgres: fullPostgres(t), partitioned: true, superuser: superuser})
			p.judge(aftermath{})
			p.stopRelays()
			p.more(20)
			p.stopWriters()
			dump := p.dumpShop()
			p.must(p.pg.Stop(t.Context(), sandbox.Fast))

			managed := p.otherCluster(max(p.pg.Major(), sandbox.PG(t).Major()))
			p.choices.superuser = false
			p.restoresBackup(func() { p.loadDump(dump, managed) }, false)
		})
	}
}
