package workflow_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/workflow"
	"github.com/relay/relay/test/harness"
)

// After midnight a partition is missing until the job runs, and the leader's role cannot add it.
func TestLeaderLeavesPartitionsToAJob(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{NoSlot: true, DDL: []string{"SELECT"}})
	today := time.Now().UTC()
	drop := func(day int) { w.Exec(`DROP TABLE ` + today.AddDate(0, 0, day).Format("outbox_p20060102")) }
	leadersLog := func() *command {
		log := &command{t: t}
		w.Exec(`ALTER DATABASE ` + w.Conn.Config().Database + ` SET role = pg_monitor`)
		workflow.KeepAhead(sandbox.Patient(t), pipelineOf(w, log))
		w.Exec(`ALTER DATABASE ` + w.Conn.Config().Database + ` RESET role`)
		return log
	}
	w.MustDo("outbox", "create", "--partition-by=day")
	w.MustDo("slot", "create")
	drop(14)
	leadersLog().await(`msg="partitions could not be made`)

	w.MustDo("outbox", "create")
	drop(10)
	lacks(t, leadersLog().String(), "partitions_end")

	drop(2)
	leadersLog().await(`msg="the partitions end soon`)
	drop(0)
	drop(1)
	leadersLog().await(`msg="the partitions have ended: inserts fail"`)
}

// A check that could not connect knows nothing of the partitions, so the next one must not wait for an hour.
func TestFailedCheckOfPartitionsIsRepeated(t *testing.T) {
	t.Parallel()
	w := harness.New(t, harness.Config{NoSlot: true, DDL: []string{"SELECT"}})
	w.MustDo("outbox", "create", "--partition-by=day")
	p := pipelineOf(w, &command{t: t})
	if retry := workflow.KeepAhead(sandbox.Patient(t), p); !retry.IsZero() {
		t.Errorf("a successful check is to be repeated by %s", retry)
	}
	p.BeforeConnect = func(context.Context, *pgx.ConnConfig) error { return errors.New("no token") }
	if retry := workflow.KeepAhead(sandbox.Patient(t), p); retry.IsZero() || retry.After(time.Now()) {
		t.Errorf("a failed check is to be repeated by %s, want now", retry)
	}
}
