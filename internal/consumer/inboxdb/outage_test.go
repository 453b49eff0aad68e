package inboxdb

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/internal/sandbox"
)

// A connection limit or a rotated password can lock the spare connection out, while the pool's sessions go on.
func TestFailedCommitWithoutTheSpareConnection(t *testing.T) {
	t.Parallel()
	d, err := Open(t.Context(), openPool(t), 0, slog.New(slog.DiscardHandler))
	must(t, err)
	d.Close() // of the spare connection alone
	ctx, cancel := context.WithTimeout(t.Context(), sandbox.Stretch(limit))
	defer cancel()
	untilTimeout := func(error) bool {
		select {
		case <-ctx.Done():
			return false
		case <-time.After(50 * time.Millisecond):
			return true
		}
	}
	d.Await(ctx, &LostError{Err: errors.New("a commit has failed"), begun: true}, time.Now(), untilTimeout)
	if ctx.Err() != nil {
		t.Error("the worker waits for the spare connection")
	}
}

// flakyDB refuses its first transactions. It belongs to one goroutine.
type flakyDB struct {
	DB
	refusals int
}

func (db *flakyDB) Begin(ctx context.Context) (pgx.Tx, error) {
	if db.refusals > 0 {
		db.refusals--
		return nil, errors.New("connection refused")
	}
	return db.DB.Begin(ctx)
}

// An attempt that is wrongly blamed makes an undeserved dead letter (I20). One that is wrongly excused is repeated for
// ever.
func TestWhenALostConnectionIsAnOutage(t *testing.T) {
	t.Parallel()
	d := inspected(t, openPool(t))
	pool, began := d.db, time.Now()
	same := LostError{begun: true, server: d.firstServer}
	for name, c := range map[string]struct {
		lost       LostError
		lastOutage time.Time
		refusals   int
		givesUp    bool
		want       bool
	}{
		"the server is well":        {lost: same},
		"an earlier outage":         {lost: same, lastOutage: began.Add(-time.Second)},
		"another worker's outage":   {lost: same, lastOutage: began.Add(time.Second), want: true},
		"an outage that ends":       {lost: same, refusals: 2, want: true},
		"an outage until the stop":  {lost: same, refusals: 2, givesUp: true, want: true},
		"another server":            {lost: LostError{begun: true, server: time.Unix(1, 0)}, want: true},
		"before the work had begun": {lost: LostError{server: d.firstServer}, want: true},
		"the commit was answered":   {lost: LostError{begun: true, answered: true}, refusals: 2},
	} {
		db := &flakyDB{pool, c.refusals}
		d.db = db
		d.spare = db
		d.lastOutage = c.lastOutage
		if got := d.Await(t.Context(), &c.lost, began, func(error) bool { return !c.givesUp }); got != c.want {
			t.Errorf("%s: unreachable is %t", name, got)
		}
		if waitsToTheEnd := !c.givesUp && !c.lost.answered; (db.refusals == 0) != waitsToTheEnd {
			t.Errorf("%s: Await returns with %d refusals to come", name, db.refusals)
		}
	}
}

// Serve waits for a database that may come back, and for no other.
func TestDown(t *testing.T) {
	t.Parallel()
	code := func(state string) error { return &pgconn.PgError{Code: state} }
	for want, all := range map[bool][]error{
		true: {
			code("08006"), code("53300"), code("57P03"), code("25006"), code("55P03"),
			pgconn.ErrReadOnlyConnection, pgconn.ErrStandbyConnection, pgconn.ErrConnClosed,
			&net.OpError{Op: "dial", Err: io.ErrClosedPipe}, &net.DNSError{},
			context.DeadlineExceeded, io.EOF, io.ErrUnexpectedEOF,
		},
		false: {
			code("28P01"), code("3D000"), code("42501"), ErrUnfitSession,
			&net.OpError{Op: "remote error", Err: io.EOF},
		},
	} {
		for _, err := range all {
			if Down(&LostError{Err: err}) != want {
				t.Errorf("Down of %v is %t", err, !want)
			}
		}
	}
}
