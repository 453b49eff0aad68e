package inbox

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
)

// The replicas of a service find each other by heartbeats in inbox_replicas, and each takes the work of its rank. They need not
// agree: pins and claims keep the order if two take the same work, and work that nobody has taken waits for the next beat.
const (
	beatEvery = 500 * time.Millisecond
	liveFor   = 5 * time.Second

	replicaBeat = `INSERT INTO inbox_replicas (consumer, replica, reads) VALUES ($1, $2, $3)
		ON CONFLICT (consumer, replica) DO UPDATE SET seen_at = now()`
	replicasLive = `SELECT replica FROM inbox_replicas
		WHERE consumer = $1 AND reads = $2 AND seen_at > now() - make_interval(secs => $3) ORDER BY replica`
	replicaLeave = `DELETE FROM inbox_replicas WHERE consumer = $1 AND replica IN (
		SELECT replica FROM inbox_replicas WHERE consumer = $1 AND (replica = $2 OR seen_at < now() - interval '1 day') FOR UPDATE SKIP LOCKED)`
	heldExists = `SELECT EXISTS (SELECT FROM inbox_held WHERE consumer = $1)`
)

// task is work that one replica does at a time.
type task struct {
	turn int // the replica with this rank does it, modulo their number
	run  func(context.Context)
	stop context.CancelFunc // nil while this replica does not do it
}

// share runs this replica's part of the partitions, and inbox_held if it is the first, until ctx ends.
func (s *service) share(ctx context.Context, consume func(context.Context, source)) {
	for !s.Hold && len(s.Partitions) == 0 && !s.anyHeld(ctx) {
		if !wait(ctx.Done(), retryEvery) {
			return
		}
	}
	tasks := []*task{{run: s.serveHeld}}
	for i := range s.Partitions {
		tasks = append(tasks, &task{turn: i, run: func(ctx context.Context) { consume(ctx, s.sources[i]) }})
	}
	var running sync.WaitGroup
	defer running.Wait()
	defer s.leave(ctx)
	for more := true; more; more = wait(ctx.Done(), beatEvery) {
		live := s.beat(ctx)
		rank := slices.Index(live, s.replica)
		if rank < 0 { // a server does not answer, and nothing is known
			continue
		}
		s.follows.Store(rank > 0)
		for _, t := range tasks {
			t.set(ctx, t.turn%len(live) == rank, &running)
		}
	}
}

// set starts or stops the task.
func (t *task) set(ctx context.Context, mine bool, running *sync.WaitGroup) {
	switch {
	case mine && t.stop == nil:
		ctx, t.stop = context.WithCancel(ctx)
		running.Go(func() { t.run(ctx) })
	case !mine && t.stop != nil:
		t.stop()
		t.stop = nil
	}
}

func (s *service) anyHeld(ctx context.Context) (found bool) {
	statements := &pgx.Batch{}
	statements.Queue(heldExists, s.Name).QueryRow(func(row pgx.Row) error { return row.Scan(&found) })
	return transact(ctx, s.DB, statements, nil) == nil && found
}

// beat announces this replica, and returns the live ones. A replica that cannot reach NATS keeps quiet, so that the others
// take its partitions.
func (s *service) beat(ctx context.Context) (live []int32) {
	ctx, cancel := context.WithTimeout(ctx, questionTimeout)
	defer cancel()
	if len(s.Partitions) > 0 && !s.reachesBroker(ctx) {
		return nil
	}
	reads := s.sources[0].info.Stream + " " + s.sources[0].info.Name
	statements := &pgx.Batch{}
	statements.Queue(replicaBeat, s.Name, s.replica, reads)
	statements.Queue(replicasLive, s.Name, reads, liveFor.Seconds()).Query(func(rows pgx.Rows) (err error) {
		live, err = pgx.CollectRows(rows, pgx.RowTo[int32])
		return err
	})
	if err := transact(ctx, s.spare, statements, nil); err != nil {
		s.Log.Debug("a heartbeat failed", "reason", err) // the workers tell of a database that is unreachable
		return nil
	}
	return live
}

// reachesBroker asks for any partition: the answer that it was deleted will do, which its runner then reports.
func (s *service) reachesBroker(ctx context.Context) bool {
	_, err := s.Partitions[int(s.replica)%len(s.Partitions)].Info(ctx)
	return err == nil || gone(err)
}

// leave lets the others take over at their next beat. If it fails, they do so when the last heartbeat is too old.
func (s *service) leave(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	statements := &pgx.Batch{}
	statements.Queue(replicaLeave, s.Name, s.replica)
	_ = transact(ctx, s.spare, statements, nil)
}
