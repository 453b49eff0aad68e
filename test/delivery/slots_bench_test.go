package delivery

import (
	"fmt"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// BenchmarkSlots writes 2 000 events a second into one database, in turns with one slot and relay on the server, and with
// eight, each of a database of its own: go test ./test/delivery -run '^$' -bench Slots -benchtime 2x
func BenchmarkSlots(b *testing.B) {
	pg, err := sandbox.StartPostgres(b.Context(), sandbox.PostgresConfig{Major: sandbox.PG(b).Major()})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = pg.Close() })
	var worlds [8]*harness.World
	for i := range worlds {
		worlds[i] = harness.New(b, harness.Config{ProductionTimeouts: true, Postgres: pg, NoSlot: true})
	}
	path := program(b)
	b.ResetTimer()
	for range b.N {
		for _, n := range []int{1, len(worlds)} {
			b.Log(withSlots(b, worlds[:n], path))
		}
	}
}

// withSlots measures relays on one PostgreSQL while the first of their databases is written to.
func withSlots(b *testing.B, worlds []*harness.World, path string) string {
	b.Helper()
	const load = 20 * time.Second
	relays := make([]*sandbox.Process, len(worlds))
	for i, w := range worlds {
		w.MustDo("slot", "create")
		relays[i] = startProgram(b, w, path)
	}
	w := worlds[0]
	var senders []int
	sandbox.WaitFor(b, harness.Limit, "all relays lead", func() (bool, error) {
		err := w.Conn.QueryRow(b.Context(), `SELECT array_agg(active_pid) FROM pg_replication_slots WHERE active`).Scan(&senders)
		return len(senders) == len(worlds), err
	})
	cpu := func(pids []int) (sum time.Duration) {
		for _, pid := range pids {
			u, err := sandbox.UsageOf(pid)
			if err != nil {
				b.Fatal(err)
			}
			sum += u.CPU
		}
		return sum
	}
	pids := make([]int, len(relays))
	for i, r := range relays {
		pids[i] = r.PID()
	}
	first, others, own := cpu(senders), cpu(pids[1:]), cpu(pids[:1])
	p99 := fixture.WriteWhile(b, w, func() { sandbox.LetPass(b, load) })
	first, others, own = cpu(senders)-first, cpu(pids[1:])-others, cpu(pids[:1])-own
	var held int64
	if err := w.Conn.QueryRow(b.Context(),
		`SELECT max(pg_current_wal_lsn() - restart_lsn)::bigint FROM pg_replication_slots`).Scan(&held); err != nil {
		b.Fatal(err)
	}
	memory := uint64(0)
	for i, r := range relays {
		u, err := r.Usage()
		if err != nil {
			b.Fatal(err)
		}
		memory = max(memory, uint64(u.PeakRSSBytes))
		_ = r.Close()
		sandbox.WaitFor(b, harness.Limit, "the slot is free", func() (bool, error) {
			code, _, errs := worlds[i].Do("slot", "drop", "--force")
			return code == 0, fmt.Errorf("%s", errs)
		})
	}
	percent := func(d time.Duration) float64 { return 100 * d.Seconds() / load.Seconds() }
	return fmt.Sprintf("%d slots: walsenders %.1f %% of a core, the relay with events %.1f %%, the others %.1f %%; "+
		"WAL held %d MiB; p99 of an insert %s; largest relay %d MiB",
		len(worlds), percent(first), percent(own), percent(others), held>>20, p99, memory>>20)
}
