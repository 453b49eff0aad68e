package inbox

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
)

// The replicas of a service find each other by heartbeats in inbox_replicas, and each takes the work of its rank. They
// need not agree: pins and claims keep the order if two take the same work, and work that nobody has taken waits for
// the next beat.
const (
	beatEvery = 500 * time.Millisecond
	liveFor   = 5 * time.Second

	replicaBeat = `INSERT INTO inbox_replicas (consumer, replica, reads, partitions) VALUES ($1, $2, $3, $4)
		ON CONFLICT (consumer, replica) DO UPDATE SET seen_at = now()`
	replicasLive = `SELECT replica, partitions FROM inbox_replicas
		WHERE consumer = $1 AND reads = $2 AND seen_at > now() - make_interval(secs => $3) ORDER BY replica`
	replicaLeave = `DELETE FROM inbox_replicas WHERE consumer = $1 AND replica IN (
		SELECT replica FROM inbox_replicas WHERE consumer = $1 AND (replica = $2 OR seen_at < now() - interval '1 day') FOR UPDATE SKIP LOCKED)`
	heldExists = `SELECT EXISTS (SELECT FROM inbox_held WHERE consumer = $1)`
)

// member is a live replica.
type member struct {
	Replica    int32
	Partitions int
}

// task is work that one replica does at a time.
type task struct {
	owner int // the replica with this rank does it, modulo their number
	run   func(context.Context)
	stop  context.CancelFunc // nil while this replica does not do it
}

// share divides the work among the live replicas, and does this one's part until ctx ends. After each heartbeat it
// takes its rank among them, and starts or stops tasks to match: the partitions are dealt out in turn, and rank 0 also
// serves inbox_held. Any other rank sets s.follows, which leaves the retry requests to rank 0, too.
func (s *service) share(ctx context.Context, consume func(context.Context, source)) {
	if !s.awaitWorkToShare(ctx) {
		return
	}
	tasks := []*task{{run: s.serveHeld}}
	for i := range s.Partitions {
		tasks = append(tasks, &task{owner: i, run: func(ctx context.Context) { consume(ctx, s.sources[i]) }})
	}
	var running sync.WaitGroup
	defer running.Wait()
	defer s.leave(ctx)
	var warnedAt time.Time
	for more := true; more; more = wait(ctx.Done(), beatEvery) {
		live, err := s.beat(ctx)
		if err != nil && ctx.Err() == nil {
			s.warnOfFailedBeat(err, tasks[1:])
		}
		warnedAt = s.warnOfOtherPartitions(live, warnedAt)
		live = slices.DeleteFunc(live, s.hasOtherPartitions)
		rank := slices.Index(live, member{Replica: s.replica, Partitions: len(s.Partitions)})
		if rank < 0 { // a server does not answer, and nothing is known
			continue
		}
		s.follows.Store(rank > 0)
		for _, t := range tasks {
			mine := t.owner%len(live) == rank
			t.set(ctx, mine, &running)
		}
	}
}

// awaitWorkToShare waits until the replicas have work to divide, and returns false if ctx ends first. Without Hold and
// Partitions they have none, until inbox_held has a queue that another replica began.
func (s *service) awaitWorkToShare(ctx context.Context) bool {
	for !s.Hold && len(s.Partitions) == 0 && !s.anyHeld(ctx) {
		if !wait(ctx.Done(), retryEvery) {
			return false
		}
	}
	return true
}

// hasOtherPartitions reports whether a replica has another number of partitions than this one. It would leave some of
// its share undone, so it gets none.
func (s *service) hasOtherPartitions(m member) bool { return m.Partitions != len(s.Partitions) }

// warnOfOtherPartitions warns of a replica with another number of partitions, at most once a minute. It returns the
// time of the latest warning.
func (s *service) warnOfOtherPartitions(live []member, warnedAt time.Time) time.Time {
	if i := slices.IndexFunc(live, s.hasOtherPartitions); i >= 0 && time.Since(warnedAt) > time.Minute {
		warnedAt = time.Now()
		s.Log.Warn("a replica has another number of partitions: give all the number of relay's --subject",
			"partitions", len(s.Partitions), "other", live[i].Partitions)
	}
	return warnedAt
}

// warnOfFailedBeat names the partitions that this replica keeps, whose events wait if its pool fails, too. A replica
// without any has no workers, so nothing else would tell that its spare connection is refused.
func (s *service) warnOfFailedBeat(reason error, partitions []*task) {
	var kept []string
	for i, t := range partitions {
		if t.stop != nil {
			kept = append(kept, s.sources[i].info.Name)
		}
	}
	log := s.repeats.of(s.Log, strings.Join(kept, " ")) // other partitions are no repetition
	log.Warn("a heartbeat has failed, and until one succeeds, this replica keeps its partitions "+
		"and takes up no other work", "partitions", kept, "reason", reason)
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
	ctx, cancel := context.WithTimeout(ctx, questionTimeout)
	defer cancel()
	statements := &pgx.Batch{}
	statements.Queue(heldExists, s.Name).QueryRow(func(row pgx.Row) error { return row.Scan(&found) })
	return s.db.Do(ctx, statements, nil) == nil && found
}

// beat writes this replica's heartbeat to inbox_replicas, and returns the live replicas in the order of their ids. A
// replica that cannot reach NATS writes none and returns nil, so that the others take its partitions.
func (s *service) beat(ctx context.Context) (live []member, err error) {
	ctx, cancel := context.WithTimeout(ctx, questionTimeout)
	defer cancel()
	if len(s.Partitions) > 0 && !s.reachesBroker(ctx) {
		return nil, nil
	}
	// Only replicas that read the same JetStream consumers share work. The first consumer stands for all.
	reads := s.sources[0].info.Stream + " " + s.sources[0].info.Name
	statements := &pgx.Batch{}
	statements.Queue(replicaBeat, s.Name, s.replica, reads, len(s.Partitions))
	statements.Queue(replicasLive, s.Name, reads, liveFor.Seconds()).Query(func(rows pgx.Rows) (err error) {
		live, err = pgx.CollectRows(rows, pgx.RowToStructByPos[member])
		return err
	})
	if err := s.db.Ask(ctx, statements); err != nil {
		return nil, err
	}
	return live, nil
}

// reachesBroker reports whether JetStream answers a request about one of the partitions. The answer that the partition
// was deleted counts too: the replica must still take its share, so that the partition's session reports the deletion.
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
	_ = s.db.Ask(ctx, statements)
}
