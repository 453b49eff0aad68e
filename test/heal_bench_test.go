package test

import (
	"fmt"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// BenchmarkHeal reports the time from the start of a relay without a slot until a gap of 100 events is stored, beside a million
// delivered rows, with and without the audit's horizon: go test ./test -run '^$' -bench Heal -benchtime 3x
func BenchmarkHeal(b *testing.B) {
	w := harness.New(b, harness.Config{Stream: batched})
	written := 0
	write := func(n int) {
		w.Exec(`INSERT INTO outbox (topic, payload) SELECT 'a', jsonb_build_object('fill', repeat('x', 200)) FROM generate_series(1, $1)`, n)
		written += n
	}
	await := func(sql string, args ...any) {
		sandbox.WaitFor(b, 5*time.Minute, sql, func() (is bool, err error) {
			err = w.Conn.QueryRow(b.Context(), sql, args...).Scan(&is)
			return is, err
		})
	}
	write(1_000_000)
	relay := w.Start()
	await(`SELECT true FROM relay_state.slots WHERE section = 'horizon'`)
	relay.Stop()
	for _, audited := range []bool{true, false} {
		b.Run(fmt.Sprint("audited=", audited), func(b *testing.B) {
			for b.Loop() {
				b.StopTimer()
				await(`SELECT true FROM pg_drop_replication_slot($1)`, w.Slot)
				w.Exec(`DELETE FROM relay_state.slots WHERE section = 'heal' OR section = 'horizon' AND NOT $1`, audited)
				write(100)
				b.StartTimer()
				relay := w.Start(healing)
				w.WaitCount(written)
				b.StopTimer()
				relay.WaitLog("code=slot_repaired")
				relay.Stop()
				b.StartTimer()
			}
		})
	}
}
