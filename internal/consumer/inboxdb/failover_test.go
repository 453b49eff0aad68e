package inboxdb

import (
	"context"
	"errors"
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

	var result atomic.Pointer[error]
	tasks.Go(func() {
		err := d.DoMarked(ctx, Mark{}, &pgx.Batch{}, nil)
		result.Store(&err)
	})
	sandbox.WaitFor(t, limit, "the transaction is interrupted", func() (bool, error) { return result.Load() != nil, nil })
	if lost, ok := errors.AsType[*LostError](*result.Load()); !ok || lost.begun {
		t.Errorf("the attempt returns %v", *result.Load())
	}
}
