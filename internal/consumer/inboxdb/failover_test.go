package inboxdb

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
)

// hangsInBegin is a DB that hands out a connection to a vanished server.
type hangsInBegin struct{}

func (hangsInBegin) Begin(ctx context.Context) (pgx.Tx, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

// A DB that is no pool cannot be reset, so a transaction can hang in Begin long after a failover. It is interrupted too,
// and its error says that it had not begun, so its attempt does not count (I20).
func TestBeginThatHangsAfterAFailoverIsInterrupted(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	log := &logBuffer{}
	formerPrimary := time.Unix(0, 0)
	d := &Database{db: hangsInBegin{}, spare: openPool(t), log: log.logger(), firstServer: formerPrimary}
	ctx, stop := context.WithCancel(t.Context())
	var tasks sync.WaitGroup
	defer tasks.Wait()
	defer stop()
	tasks.Go(func() { d.FollowPrimary(ctx) })
	log.wait(t, "another server has replaced it")

	slowHandler := &closingSocket{}
	d.flights.update(func() { d.flights.open = append(d.flights.open, &flight{socket: slowHandler}) })
	var result atomic.Pointer[error]
	tasks.Go(func() {
		err := d.DoMarked(ctx, Mark{}, &pgx.Batch{}, nil)
		result.Store(&err)
	})
	sandbox.WaitFor(t, limit, "the transaction is interrupted", func() (bool, error) { return result.Load() != nil, nil })
	if lost, ok := errors.AsType[*LostError](*result.Load()); !ok || lost.begun {
		t.Errorf("the attempt returns %v", *result.Load())
	}
	d.flights.update(func() {
		if slowHandler.closed {
			t.Error("a transaction that has a connection is interrupted long after the failover")
		}
	})
}

// closingSocket notes that it is closed.
type closingSocket struct {
	net.Conn
	closed bool
}

func (s *closingSocket) Close() error {
	s.closed = true
	return nil
}

// A failover interrupts each transaction that is not known to run on the new primary, however far it has come.
func TestWhichTransactionsAFailoverInterrupts(t *testing.T) {
	t.Parallel()
	former, primary := time.Unix(1, 0), time.Unix(2, 0)
	cases := map[string]*struct {
		socket      *closingSocket
		server      time.Time
		ended, want bool
		cancelled   func() error
	}{
		"in Begin":              {want: true},
		"in its opening":        {socket: &closingSocket{}, want: true},
		"on the former primary": {socket: &closingSocket{}, server: former, want: true},
		"on a younger server":   {socket: &closingSocket{}, server: time.Unix(3, 0), want: true},
		"on the new primary":    {socket: &closingSocket{}, server: primary},
		"ended":                 {socket: &closingSocket{}, server: former, ended: true},
	}
	d := &Database{log: slog.New(slog.DiscardHandler)}
	for _, c := range cases {
		beginning, f := d.flights.start(t.Context())
		c.cancelled = beginning.Err
		f.server = c.server
		if c.socket != nil {
			f.socket = c.socket
		}
		if c.ended {
			d.flights.end(f)
		}
	}
	d.abandonOtherServers(primary)
	for name, c := range cases {
		interrupted := c.cancelled() != nil
		if c.socket != nil {
			interrupted = c.socket.closed
		}
		if interrupted != c.want {
			t.Errorf("a transaction %s is interrupted: %t", name, interrupted)
		}
	}
}

// The work of an interrupted transaction is not at fault, whatever it returns (I20). The pool's idle connections, which
// lead to the former server too, are closed.
func TestInterruptedTransactionIsLost(t *testing.T) {
	t.Parallel()
	pool := openPool(t)
	d := inspected(t, pool)
	err := d.DoMarked(t.Context(), Mark{}, &pgx.Batch{}, func(tx pgx.Tx) error {
		should(t, pool.Ping(t.Context())) // which leaves an idle connection
		d.abandonOtherServers(time.Unix(1, 0))
		if idle := pool.Stat().IdleConns(); idle > 0 {
			t.Errorf("%d idle connections are left", idle)
		}
		if _, err := tx.Exec(t.Context(), `SELECT`); err == nil {
			t.Error("the transaction goes on")
		}
		return errors.New("the handler fails")
	})
	if lost, ok := errors.AsType[*LostError](err); !ok || lost.begun || len(d.flights.open) > 0 {
		t.Errorf("the transaction returns %#v, and %d are listed as open", err, len(d.flights.open))
	}
}

// A failover begins with a question that fails. The watch goes on, and finds the new primary.
func TestFailoverIsFoundAfterAFailedQuestion(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	log := &logBuffer{}
	d := &Database{db: hangsInBegin{}, spare: &flakyDB{openPool(t), 1}, log: log.logger()}
	ctx, stop := context.WithCancel(t.Context())
	var follower sync.WaitGroup
	defer follower.Wait()
	defer stop()
	follower.Go(func() { d.FollowPrimary(ctx) })
	log.wait(t, "another server has replaced it")
}
