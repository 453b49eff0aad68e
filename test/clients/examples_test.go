package clients

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/releases"
)

// examples returns, for each language, what prepares the consumer of examples/orders in a version.
func examples() map[string]func(testing.TB, releases.Source) program {
	files := func(source releases.Source, script string) []string {
		folder := string(source) + "/examples/orders/"
		return []string{folder + script, folder + "tables.sql"}
	}
	return map[string]func(testing.TB, releases.Source) program{
		"python":     func(t testing.TB, s releases.Source) program { return python(t, files(s, "shipping.py")...) },
		"typescript": func(t testing.TB, s releases.Source) program { return typescript(t, files(s, "shipping.mts")...) },
	}
}

// lastWithoutPackages is the release whose examples have their own machinery, which users have copied.
const lastWithoutPackages = "0.13.0"

// The copy has created a JetStream consumer without a filter, and has left a dead letter. Both versions then work side
// by side under one name.
func TestCopyOfAnExampleSwitchesToThePackage(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for language, example := range examples() {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, example(t, releases.Named(lastWithoutPackages).Unpack(t)))
			start := func(label string) *sandbox.Process {
				return s.replica("NATS_USER=shipping", "NATS_PASSWORD=secret", "ATTEMPTS=1", "PGAPPNAME="+label)
			}
			var orders []string
			place := func() {
				id := fixture.EventID(len(orders))
				orders = append(orders, id)
				s.publishMsg(order(id))
			}
			old := start("old")
			s.awaitIdle()
			s.Exec(`ALTER TABLE shipments ADD replica text DEFAULT current_setting('application_name'), ADD CONSTRAINT closed CHECK (false)`)
			place()
			s.awaitIdle()
			s.Exec(`ALTER TABLE shipments DROP CONSTRAINT closed`)

			s.service = example(t, releases.WorkingTree)
			s.Database = strings.Replace(s.Database, "@", "@"+s.PGProxy.Addr()+",", 1) // the checklist's list of hosts
			start("new")
			sandbox.WaitFor(t, harness.Limit, "the versions take turns", func() (bool, error) {
				place()
				return s.Text(`SELECT count(DISTINCT replica) FROM (SELECT replica FROM shipments ORDER BY n DESC LIMIT 4) last`) == "2", nil
			})
			s.terminate(old)
			place()
			s.publishMsg(&nats.Msg{Subject: "outbox.invoice.sent", Header: nats.Header{outbox.HeaderMsgID: {"foreign"}}})
			s.awaitIdle()
			s.retryAll()
			s.expectRows(`SELECT order_id::text FROM shipments ORDER BY n`, append(orders[1:], orders[0])...)
			s.expectDead()
		})
	}
}
