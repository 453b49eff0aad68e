package clients

import (
	"slices"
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

// BenchmarkExamples drains a backlog with each example, in turns with its version without the package. It reports the
// medians: go test ./test/clients -run '^$' -bench Examples -benchtime 5x
func BenchmarkExamples(b *testing.B) {
	for language, example := range examples() {
		b.Run(language, func(b *testing.B) {
			plain := example(b, releases.Named(lastWithoutPackages).Unpack(b))
			packaged := example(b, releases.WorkingTree)
			var before, after []float64
			for b.Loop() {
				before = append(before, drain(b, plain, 3000, func(*sandbox.Process) {}))
				after = append(after, drain(b, packaged, 3000, func(*sandbox.Process) {}))
			}
			slices.Sort(before)
			slices.Sort(after)
			b.ReportMetric(before[len(before)/2], "unguarded-events/s")
			b.ReportMetric(after[len(after)/2], "events/s")
		})
	}
}

// BenchmarkMemory logs the resident memory after each tenth of 50 000 events:
// go test ./test/clients -run '^$' -bench Memory -benchtime 1x
func BenchmarkMemory(b *testing.B) {
	for language, example := range examples() {
		b.Run(language, func(b *testing.B) {
			var mebibytes []int64
			drain(b, example(b, releases.WorkingTree), 50_000, func(service *sandbox.Process) {
				usage, err := service.Usage()
				if err != nil {
					b.Fatal(err)
				}
				mebibytes = append(mebibytes, usage.RSSBytes>>20)
			})
			b.Log("MiB:", mebibytes)
		})
	}
}

// drain lets an example ship a backlog of orders, and returns the events a second from its first claim to its last.
func drain(b *testing.B, example program, events int, eachTenth func(*sandbox.Process)) (rate float64) {
	b.Helper()
	w := harness.New(b, harness.Config{DDL: []string{}, NoSlot: true})
	for _, id := range fixture.EventIDs(1, events) {
		m := order(id)
		m.Subject = w.Subject("order.placed")
		if _, err := w.JS.PublishMsg(b.Context(), m); err != nil {
			b.Fatal(err)
		}
	}
	service := example.start(b, "DATABASE_URL="+w.Database, "NATS_URL="+w.NC.ConnectedUrl(), "STREAM="+w.StreamName)
	defer service.Close()
	for tenth := 1; tenth <= 10; tenth++ {
		sandbox.WaitFor(b, 10*harness.Limit, "the orders are shipped", func() (done bool, err error) {
			err = w.Conn.QueryRow(b.Context(), `SELECT coalesce(max(n), 0) >= $1 FROM shipments`, events*tenth/10).Scan(&done)
			return done, err
		})
		eachTenth(service)
	}
	const rateSQL = `SELECT count(*) / extract(epoch FROM max(processed_at) - min(processed_at))::float8 FROM processed_events`
	if err := w.Conn.QueryRow(b.Context(), rateSQL).Scan(&rate); err != nil {
		b.Fatal(err)
	}
	return rate
}
