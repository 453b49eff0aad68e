package commands

import (
	"strings"
	"testing"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/internal/sandbox"
)

// The effects have outlived their records, so the usual cure would double them.
func TestVerifyWarnsOfDroppedTables(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const verify = "verify --effects --consumer billing"
	const hint = "a redelivery or a new consumer applies these events twice"
	b := withOldRefunds(t)
	if got := b.must(verify).stdout; strings.Contains(got, hint) {
		t.Errorf("with all records:\n%s", got)
	}
	_, err := b.pool.Exec(t.Context(), `DROP TABLE `+inboxrow.Tables+`; `+inbox.DDL())
	b.check(err)
	b.serve("")
	b.commit("placed")
	b.await(`count(*) = 3 FROM effects`)
	for _, flags := range []string{"", " --pruned-before never"} {
		if got := relay(t, b.env, verify+flags); !strings.Contains(got.stdout, hint) {
			t.Errorf("with the flags %q: %+v", flags, got)
		}
	}
}
