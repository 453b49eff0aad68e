package slot

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
)

func wantUnfit(t *testing.T, err error, codes ...finding.Code) {
	t.Helper()
	unfit, is := errors.AsType[*finding.UnfitError](err)
	if !is || unfit.Error() == "" {
		t.Fatalf("error = %v, want an UnfitError", err)
	}
	for _, code := range codes {
		if !slices.ContainsFunc(unfit.Findings, func(f finding.Finding) bool { return f.Code == code }) {
			t.Errorf("error = %v, want code %s", err, code)
		}
	}
}

func TestCreateTwice(t *testing.T) {
	t.Parallel()
	b := newSlotDatabase(t)
	first := b.create()
	if first.Existed || !first.PublicationCreated || first.StartLSN == 0 || first.EarlierRows == nil || *first.EarlierRows != 0 ||
		first.EarlierUnknown != nil || first.MarkSQL != "" {
		t.Errorf("first = %+v", first)
	}
	if confirmed := b.inspect().Slot.ConfirmedFlushLSN; *confirmed != first.StartLSN {
		t.Errorf("confirmed %s, start %s", confirmed, first.StartLSN)
	}
	if again := b.create(); !again.Existed || again.PublicationCreated || again.StartLSN != first.StartLSN {
		t.Errorf("again = %+v", again)
	}
}

func TestCreateOnPublicationWithoutSlot(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := newSlotDatabase(t)
	b.exec(`CREATE PUBLICATION ` + b.cfg.Publication + ` FOR TABLE outbox WITH (publish = 'insert')`)
	if created := b.create(); created.Existed || created.PublicationCreated {
		t.Errorf("created = %+v", created)
	}
	b.wantFindings()
}

func TestCreateRefusesWhatDoesNotFit(t *testing.T) {
	t.Parallel()
	b := slotDatabaseAt(t, sandbox.Database(t))
	_, err := Create(b.ctx(), b.cc, b.cfg, CreateOptions{})
	wantUnfit(t, err, finding.TableMissing)
	b.wantNothingLeft()
	b.table()
	b.exec(`CREATE PUBLICATION ` + b.cfg.Publication + ` FOR TABLE outbox WITH (publish = 'update')`)
	_, err = Create(b.ctx(), b.cc, b.cfg, CreateOptions{})
	wantUnfit(t, err, finding.PublicationWithoutInsert)
	if fix := finding.Fix(err); !strings.Contains(fix, "SET (publish = 'insert')") {
		t.Errorf("fix = %q", fix)
	}
}

func TestCreateFailover(t *testing.T) {
	t.Parallel()
	b := newSlotDatabase(t)
	b.create()
	version := b.inspect().ServerVersion
	_, err := Create(b.ctx(), b.cc, b.cfg, CreateOptions{Failover: true})
	if version < failoverVersion {
		if !errors.Is(err, ErrFailoverVersion) {
			t.Errorf("error = %v", err)
		}
		return
	}
	if err != nil {
		t.Fatal(err)
	}
	if f := b.inspect().Slot.Failover; f == nil || !*f {
		t.Error("the slot is no failover slot")
	}
}

// It runs alone: until the winner has written the record, only catalog_xmin proves the publication older, and the slots
// of other tests would keep that low.
func TestCreateConcurrently(t *testing.T) {
	sandbox.Long(t)
	b := newSlotDatabase(t)
	type answer struct {
		created Created
		err     error
	}
	answers := make(chan answer)
	for range 4 {
		go func() {
			created, err := Create(b.ctx(), b.cc, b.cfg, CreateOptions{})
			answers <- answer{created, err}
		}()
	}
	made := 0
	for range 4 {
		a := <-answers
		switch {
		case a.err == nil && !a.created.Existed:
			made++
		case a.err != nil:
			wantUnfit(t, a.err, finding.SlotUnfinished)
		}
	}
	if made != 1 {
		t.Errorf("%d calls made the slot", made)
	}
	b.wantFindings()
}

// openTransaction leaves a write transaction open; the returned function ends it. A slot on the same server waits for
// it, so tests that use it do not run beside others.
func (b *slotDatabase) openTransaction() (end func()) {
	b.Helper()
	cc := b.cc.Copy()
	cc.RuntimeParams["application_name"] = "the slow job"
	tx, err := connect(b, cc).Begin(b.ctx())
	if err != nil {
		b.Fatal(err)
	}
	if _, err := tx.Exec(b.ctx(), `INSERT INTO outbox (id, topic, payload) VALUES (gen_random_uuid(), 'slow', '{}')`); err != nil {
		b.Fatal(err)
	}
	return func() {
		if err := tx.Commit(b.ctx()); err != nil {
			b.Fatal(err)
		}
	}
}

// Both places in which Create can wait: before the slot, since the publication is younger than the transaction, and for
// the slot itself, when the publication is an old one.
func TestCreateTimesOutOnAnOpenTransaction(t *testing.T) { // not parallel: see openTransaction
	sandbox.Long(t)
	for name, before := range map[string]string{"new publication": "", "old publication": "yes"} {
		t.Run(name, func(t *testing.T) {
			b := newSlotDatabase(t)
			if before != "" {
				b.exec(`CREATE PUBLICATION ` + b.cfg.Publication + ` FOR TABLE outbox WITH (publish = 'insert')`)
			}
			end := b.openTransaction()
			told := 0
			ctx, expire := context.WithCancelCause(b.ctx())
			defer expire(nil)
			_, err := Create(ctx, b.cc, b.cfg, CreateOptions{Timeout: sandbox.Stretch(3 * time.Second), OnWait: func(w []Transaction) {
				if told++; before != "" { // one case is enough to wait for the timeout
					expire(context.DeadlineExceeded)
				}
				if len(w) != 1 || w[0].Application != "the slow job" || w[0].PID == 0 || w[0].Since == nil {
					t.Errorf("waiting for %+v", w)
				}
			}})
			timedOut := errors.Is(err, ErrSlotTimeout) && errors.Is(err, context.DeadlineExceeded)
			if !timedOut || !strings.Contains(err.Error(), "the slow job") || told == 0 {
				t.Fatalf("error = %v (told %d times)", err, told)
			}
			wantFix(t, err, false, "pg_terminate_backend")
			if before != "" {
				b.exec(`DROP PUBLICATION ` + b.cfg.Publication)
			}
			b.wantNothingLeft()
			b.awaitNoWalsender()
			end()
			b.create()
			b.wantFindings()
		})
	}
}

func TestCreateCancelled(t *testing.T) { // not parallel: see openTransaction
	sandbox.Long(t)
	b := newSlotDatabase(t)
	end := b.openTransaction()
	ctx, cancel := context.WithCancel(b.ctx())
	_, err := Create(ctx, b.cc, b.cfg, CreateOptions{OnWait: func([]Transaction) { cancel() }})
	if !errors.Is(err, ErrSlotTimeout) || !errors.Is(err, context.Canceled) {
		t.Errorf("error = %v", err)
	}
	b.wantNothingLeft()
	end()
}

func TestCreateWaitsAndGoesOn(t *testing.T) { // not parallel: see openTransaction
	b := newSlotDatabase(t)
	end := b.openTransaction()
	told := false
	created, err := Create(b.ctx(), b.cc, b.cfg, CreateOptions{OnWait: func([]Transaction) {
		if !told {
			end()
		}
		told = true
	}})
	if err != nil || !told {
		t.Fatalf("error = %v, told = %v", err, told)
	}
	if created.EarlierRows == nil || *created.EarlierRows != 1 {
		t.Errorf("created = %+v, want the row of the slow job as earlier", created)
	}
	b.wantFindings()
	if got := b.through(); len(got) != 0 {
		t.Errorf("the slot delivers %v, which is counted as earlier", got)
	}
}

func TestCreateWaitsForPreparedTransactions(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := slotDatabaseAt(t, sandbox.DatabaseOn(t, server(t, map[string]string{"max_prepared_transactions": "2"})))
	b.table()
	b.exec(`BEGIN`, `INSERT INTO outbox (id, topic, payload) VALUES (gen_random_uuid(), 'x', '{}')`,
		`PREPARE TRANSACTION E'stuck''; DROP TABLE outbox; --\\'`)
	ctx, cancel := context.WithCancel(b.ctx())
	defer cancel()
	_, err := Create(ctx, b.cc, b.cfg, CreateOptions{OnWait: func([]Transaction) { cancel() }})
	lines := strings.Split(finding.Fix(err), "\n")
	if !errors.Is(err, ErrSlotTimeout) || len(lines) != 4 ||
		!strings.HasPrefix(lines[1], "COMMIT PREPARED ") || !strings.HasPrefix(lines[3], "ROLLBACK PREPARED ") {
		t.Fatalf("error = %v, fix = %q", err, lines)
	}
	b.wantNothingLeft()
	b.exec(lines[1])
	if created := b.create(); *created.EarlierRows != 1 {
		t.Errorf("created = %+v", created)
	}
}
