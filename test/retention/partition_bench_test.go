package retention

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// BenchmarkPartition delivers five days of small rows, of which the last four have 100 000 each, and drops the first. It needs Linux:
// TMPDIR=/var/tmp go test ./test/retention -run '^$' -bench Partition -benchtime 1x -timeout 1h
func BenchmarkPartition(b *testing.B) {
	b.Run("random/100000", func(b *testing.B) { dropPartition(b, randomID, 100_000) })
	b.Run("ordered/100000", func(b *testing.B) { dropPartition(b, orderedID, 100_000) })
	b.Run("random/5000000", func(b *testing.B) { dropPartition(b, randomID, 5_000_000) })
}

func dropPartition(b *testing.B, id string, rows int) {
	const others, transaction = 100_000, 20_000
	today := time.Now().UTC()
	w := harness.New(b, harness.Config{
		ProductionTimeouts: true, Stream: harness.Window100ms, DDL: []string{partitionedOutbox, fixture.DaysDDL(b, today, -4, 14)},
	})
	relay, written := w.Start("--log-level=info", fixture.NoAudit), 0
	for day, n := range []int{rows, others, others, others, others} {
		for first := 1; first <= n; first += transaction {
			w.Exec(fillDaySQL(today.AddDate(0, 0, day-4), id, first, first+transaction-1, n))
			w.WaitCount(written)
			written += transaction
		}
	}
	w.WaitConfirmed()
	relay.Stop()
	w.Exec(`VACUUM ANALYZE`)

	buffers, temporary := databaseWork(b, w)
	postmaster := sandbox.PG(b).PID()
	postgres, sessions := exitedChildrenCPU(b, postmaster), children(postmaster)
	self, _ := sandbox.UsageOf(os.Getpid())
	b.ResetTimer()
	prune := w.StartCommand("outbox", "prune", beforeDay(today.AddDate(0, 0, -3)))
	var files, memory int64
	for prune.Running() {
		now, _ := sandbox.UsageOf(prune.PID()) // it may have just ended
		files, memory = max(files, unlinkedBytes(prune.PID())), max(memory, now.PeakRSSBytes)
		sandbox.LetPass(b, 20*time.Millisecond)
	}
	b.StopTimer()
	used, err := prune.Usage()
	if err != nil || strings.Count(prune.Log(), " dropped") != 1 {
		b.Fatal(err, prune.Log())
	}
	selfAfter, _ := sandbox.UsageOf(os.Getpid())
	buffersAfter, temporaryAfter := databaseWork(b, w)
	sandbox.WaitFor(b, harness.Limit, "the pass's sessions have exited", func() (bool, error) {
		return !slices.ContainsFunc(children(postmaster), func(pid string) bool { return !slices.Contains(sessions, pid) }), nil
	})
	var load float64
	text, _ := os.ReadFile("/proc/loadavg")
	_, _ = fmt.Sscan(string(text), &load)
	for unit, value := range map[string]float64{
		"buffers/row":        (buffersAfter - buffers) / float64(rows),
		"relay-CPU-s":        used.CPU.Seconds(),
		"postgres-CPU-s":     exitedChildrenCPU(b, postmaster) - postgres,
		"nats+proxies-CPU-s": (selfAfter.CPU - self.CPU).Seconds(),
		"relay-MiB":          float64(memory) / (1 << 20),
		"relay-temp-MB":      float64(files) / 1e6,
		"postgres-temp-MB":   (temporaryAfter - temporary) / 1e6,
		"load":               load,
	} {
		b.ReportMetric(value, unit)
	}
}

// databaseWork returns the buffers that the database has accessed, and the bytes of its temporary files, once all others have reported theirs.
func databaseWork(b *testing.B, w *harness.World) (buffers, temporary float64) {
	b.Helper()
	alone := func() (alone bool, err error) {
		err = w.Conn.QueryRow(b.Context(), `SELECT count(*) = 1 FROM pg_stat_activity WHERE datname = current_database()`).Scan(&alone)
		return alone, err
	}
	sandbox.WaitFor(b, harness.Limit, "the other sessions end", alone)
	w.Exec(`SELECT pg_stat_force_next_flush()`)
	err := w.Conn.QueryRow(b.Context(), `SELECT blks_hit + blks_read, temp_bytes FROM pg_stat_database WHERE datname = current_database()`).
		Scan(&buffers, &temporary)
	if err != nil {
		b.Fatal(err)
	}
	return buffers, temporary
}

func children(pid int) []string {
	pids, _ := os.ReadFile(fmt.Sprintf("/proc/%[1]d/task/%[1]d/children", pid)) // not every kernel has it
	return strings.Fields(string(pids))
}

// exitedChildrenCPU returns the seconds for which the ended children of a process have run: of a postmaster, its past sessions.
func exitedChildrenCPU(b *testing.B, pid int) float64 {
	b.Helper()
	stat, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		b.Fatal(err)
	}
	var user, system float64 // cutime and cstime, in hundredths of a second
	if _, err := fmt.Sscan(strings.Join(strings.Fields(string(stat))[15:17], " "), &user, &system); err != nil {
		b.Fatal(err)
	}
	return (user + system) / 100
}

// unlinkedBytes returns the size of the files that a process holds open after it has unlinked them, as relay does with those of its sorts.
func unlinkedBytes(pid int) (bytes int64) {
	paths, _ := filepath.Glob("/proc/" + strconv.Itoa(pid) + "/fd/*") // the pattern is valid
	for _, path := range paths {
		target, _ := os.Readlink(path) // the file may have just been closed
		if info, err := os.Stat(path); err == nil && strings.HasSuffix(target, " (deleted)") {
			bytes += info.Size()
		}
	}
	return bytes
}
