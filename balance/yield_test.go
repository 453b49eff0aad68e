package balance

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/internal/sandbox"
)

// The test plays a leader that holds the slot, and needs longer than the repair's rest for its next event.
func TestYieldLastsUntilTheLeaderHasMadeProgress(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, name := t.Context(), sandbox.Name(t)
	conn, err := pgx.Connect(ctx, sandbox.Database(t))
	must(err)
	defer conn.Close(ctx)
	_, err = conn.Exec(ctx, `SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, name)
	must(err)
	_, err = conn.Exec(ctx, `SET synchronous_commit = on; CREATE TABLE pending ()`)
	must(err)
	within := func(limit time.Duration) error {
		other, err := pgx.ConnectConfig(ctx, conn.Config()) // a deadline closes it
		must(err)
		defer other.Close(ctx)
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		return yield(ctx, other, name)
	}
	must(within(mostYield - time.Second)) // there is no leader to wait for

	config := conn.Config().Config
	config.RuntimeParams["replication"] = "database"
	leader, err := pgconn.ConnectConfig(ctx, &config)
	must(err)
	defer leader.Close(ctx)
	must(pglogrepl.StartReplication(ctx, leader, name, 0,
		pglogrepl.StartReplicationOptions{PluginArgs: []string{"proto_version '1'", "publication_names 'none'"}}))
	if err := within(time.Second); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("the leader has made no progress, and yield returned %v", err)
	}

	var confirmed pglogrepl.LSN
	must(conn.QueryRow(ctx, `SELECT confirmed_flush_lsn::text FROM pg_replication_slots WHERE slot_name = $1`, name).Scan(&confirmed))
	done := make(chan error, 1)
	go func() { done <- yield(ctx, conn, name) }()
	sandbox.WaitFor(t, mostYield/2, "the repair goes on", func() (bool, error) {
		confirmed++ // still behind the end of the WAL
		return len(done) > 0, pglogrepl.SendStandbyStatusUpdate(ctx, leader, pglogrepl.StandbyStatusUpdate{WALWritePosition: confirmed})
	})
	must(<-done)
}

func TestProgressIsLoggedAtIntervals(t *testing.T) {
	t.Parallel()
	for every, want := range map[time.Duration]int{0: 2, time.Hour: 0} {
		var log strings.Builder
		progress := logProgress(slog.New(slog.NewTextHandler(&log, nil)), every)
		progress("sending", 1, 2)
		progress("sending", 2, 2)
		if got := strings.Count(log.String(), "step=sending"); got != want {
			t.Errorf("every %s: %d lines, want %d", every, got, want)
		}
	}
}
