package outbox

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
)

// BenchmarkInsertCPU measures the CPU time of a transaction with one Insert, in the application and in PostgreSQL's
// backend. A backslash or the type bytea brings in the payload guard. That costs under a tenth more with prepared
// statements, and up to half as much again without them, because PostgreSQL then parses it for each insert.
//
// The file compiles in earlier releases, too:
//
//	go test ./outbox -run '^$' -bench InsertCPU
func BenchmarkInsertCPU(b *testing.B) {
	filler := strings.Repeat("x", 200)
	for _, mode := range []string{"cache_statement", "exec"} {
		for _, events := range []int{1, 100} {
			for _, c := range []struct{ name, payloadType, text string }{
				{"plain", "jsonb", filler + "--"}, {"backslash", "jsonb", filler + `\"`}, {"bytea", "bytea", filler + "--"},
			} {
				draft := Draft{Topic: "order.created", AggregateID: "42", Payload: []byte(`{"order": 42, "text": "` + c.text + `"}`)}
				b.Run(fmt.Sprintf("%s/%d/%s", mode, events, c.name), func(b *testing.B) {
					benchmarkInsertCPU(b, mode, Writer{PayloadType: c.payloadType}, slices.Repeat([]Draft{draft}, events))
				})
			}
		}
	}
}

func benchmarkInsertCPU(b *testing.B, mode string, w Writer, drafts []Draft) {
	b.Helper()
	ctx := b.Context()
	conn, err := pgx.Connect(ctx, sandbox.Database(b)+"&default_query_exec_mode="+mode)
	if err != nil {
		b.Fatal(err)
	}
	defer conn.Close(context.WithoutCancel(ctx))
	if _, err := Create(ctx, conn, Table{Schema: "public", Name: "outbox"}, DDLOptions{PayloadType: w.PayloadType}); err != nil {
		b.Fatal(err)
	}
	insert := func() {
		err := pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
			_, err := w.Insert(ctx, tx, drafts...)
			return err
		})
		if err != nil {
			b.Fatal(err)
		}
	}
	for range 10 { // PostgreSQL plans the first five executions of a prepared statement anew
		insert()
	}
	client := ownCPU(b)
	server := backendCPU(b, conn)
	for b.Loop() {
		insert()
	}
	client = ownCPU(b) - client
	server = backendCPU(b, conn) - server
	b.ReportMetric(float64(client.Microseconds())/float64(b.N), "client-µs/op")
	b.ReportMetric(float64(server.Microseconds())/float64(b.N), "server-µs/op")
}

func ownCPU(b *testing.B) time.Duration {
	b.Helper()
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func backendCPU(b *testing.B, conn *pgx.Conn) (used time.Duration) {
	b.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/schedstat", conn.PgConn().PID()))
	if err != nil {
		b.Fatal(err)
	}
	if _, err := fmt.Sscan(string(text), &used); err != nil {
		b.Fatal(err)
	}
	return used
}
