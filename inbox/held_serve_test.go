package inbox

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
)

// unreachableDB is a DB that refuses each transaction, after it has called a function.
type unreachableDB func()

func (called unreachableDB) Begin(context.Context) (pgx.Tx, error) {
	called()
	return nil, errors.New("connection refused")
}

// All held events wait for the next read of inbox_held, which must follow after the pause that the log announces.
func TestFailedReadOfHeldEventsIsRepeatedAfterItsPause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		var reads []time.Duration
		db := unreachableDB(func() { reads = append(reads, time.Since(began)) })
		log := (&logBuffer{}).logger()
		s := &service{Config: Config{Log: log}, db: database(t, db, log)}
		defer s.repeats.flush()
		ctx, cancel := context.WithTimeout(t.Context(), 2*serverMaxPause+time.Second)
		defer cancel()
		s.serveHeld(ctx)
		if want := []time.Duration{0, serverMaxPause, 2 * serverMaxPause}; !slices.Equal(reads, want) {
			t.Errorf("inbox_held is read after %v, want %v", reads, want)
		}
	})
}
