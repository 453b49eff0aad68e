package inbox

import (
	"context"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"
)

const (
	heldEvery      = 250 * time.Millisecond // between two looks at inbox_held, unless this process has changed it
	heldAggregates = 100                    // that one statement looks at
	heldPerQueue   = 20                     // events that it loads of each
	heldInMemory   = 1000                   // events from which on no more are loaded
)

const (
	// heldFronts skips through the index from one aggregate to the next, however long their queues are. It
	// returns the size of the payloads that heldLoad would load, or NULL if the queue is not due.
	heldFronts = `WITH RECURSIVE e AS (
			(SELECT aggregate_id, due_at FROM inbox_held WHERE consumer = $1 AND aggregate_id > $2 ORDER BY aggregate_id, place LIMIT 1)
			UNION ALL
			SELECT n.* FROM e, LATERAL (SELECT aggregate_id, due_at FROM inbox_held
				WHERE consumer = $1 AND aggregate_id > e.aggregate_id ORDER BY aggregate_id, place LIMIT 1) n)
		SELECT aggregate_id, CASE WHEN due_at <= now() AND NOT ` + hasDead + ` THEN (SELECT sum(octet_length(payload)) FROM (
			SELECT payload FROM inbox_held WHERE consumer = $1 AND aggregate_id = e.aggregate_id ORDER BY place LIMIT $4) front) END
		FROM e LIMIT $3`

	// heldLoad leaves out a queue whose front is locked: another process is handling it, or is frozen there.
	heldLoad = `WITH front AS (SELECT place FROM inbox_held WHERE consumer = $1 AND aggregate_id = $2 ORDER BY place LIMIT $3),
		free AS (SELECT place FROM inbox_held WHERE consumer = $1 AND aggregate_id = $2 AND place = ANY (ARRAY(TABLE front))
			FOR UPDATE SKIP LOCKED),
		loaded AS (UPDATE inbox_held SET loads = loads + 1 WHERE consumer = $1 AND aggregate_id = $2 AND place = ANY (ARRAY(TABLE free))
			AND (SELECT count(*) FROM free) = (SELECT count(*) FROM front)
			RETURNING aggregate_id, place, event_id, stream, stream_sequence, subject, headers, payload, attempts, loads)
		TABLE loaded ORDER BY place`
)

// heldServer loads the queues of inbox_held into the lanes of its workers. It is safe for concurrent use.
type heldServer struct{ *workers }

func (s *service) newHeldServer() *heldServer {
	return &heldServer{&workers{runner: s.newRunner(s.tableScope(), s.Log), lanes: newLanes(), origin: heldOrigin{}}}
}

// heldOrigin is the origin of the events of inbox_held. They were acked when they went there, and no pin decides who
// gets them.
type heldOrigin struct{}

func (heldOrigin) ack(context.Context, []*delivery)     {}
func (heldOrigin) replaced(context.Context) bool        { return false }
func (heldOrigin) deliveredBy() *jetstream.ConsumerInfo { return nil }

// serveHeld handles the events of inbox_held until ctx ends: it keeps loading the queues that are due into lanes, for
// workers of its own. An aggregate's queue is due unless its first event waits for its next attempt, or the aggregate
// has a dead letter.
func (s *service) serveHeld(ctx context.Context) {
	h := s.newHeldServer()
	h.startWorkers(ctx)
	defer h.stopWorkers()
	var helpers sync.WaitGroup
	defer helpers.Wait()
	helpers.Go(func() { h.evictSilent(ctx) })
	for ctx.Err() == nil {
		began := time.Now()
		loaded, err := h.loadDue(ctx)
		if err != nil && ctx.Err() == nil {
			h.repeatedLog().Warn("inbox_held could not be read, trying again", "reason", err, "pause", serverMaxPause)
			wait(ctx.Done(), serverMaxPause)
			continue
		}
		// Many queues that are not due must not keep the database busy: searches that load nothing get at most a fifth
		// of the time.
		if loaded == 0 {
			wait(ctx.Done(), 4*time.Since(began))
		}
		h.awaitHeldWork(ctx)
	}
}

func (h *heldServer) awaitHeldWork(ctx context.Context) {
	select {
	case <-ctx.Done():
	case <-h.heldWork:
	case <-time.After(heldEvery):
	}
}

// loadDue goes once through all aggregates of inbox_held, page by page, and puts the queues that are due into the
// lanes. While the lanes are full, by count or by bytes, it waits for the workers. It returns the number of events
// loaded.
func (h *heldServer) loadDue(ctx context.Context) (loaded int, err error) {
	after := ""
	for ctx.Err() == nil {
		here := h.lanes.census()
		room := payloadBudget - h.lanes.bytes.Load()
		if here.messages >= heldInMemory || room <= 0 {
			h.awaitHeldWork(ctx)
			continue
		}
		page, err := h.loadHeldPage(ctx, after, here, room)
		if err != nil {
			return loaded, err
		}
		h.lanes.put(page.events...)
		loaded += len(page.events)
		if !page.full {
			break
		}
		after = page.last
	}
	return loaded, nil
}

// heldPage is the result of one look at up to heldAggregates aggregates of inbox_held.
type heldPage struct {
	events []*delivery // from the fronts of the queues that are due
	last   string      // the last aggregate that was looked at
	full   bool        // more aggregates may follow
}

// loadHeldPage loads the first events of the due queues in inbox_held, for one page of aggregates: those whose ids sort
// behind after. It skips an aggregate that has a lane in here, the census of the workers' lanes. The page ends early
// with the queue whose payloads use up room, which is in bytes.
func (h *heldServer) loadHeldPage(
	ctx context.Context, after string, here census, room int64,
) (page heldPage, err error) {
	var due []string // the aggregates to load
	opening := &pgx.Batch{}
	opening.Queue(heldFronts, h.Name, after, heldAggregates, heldPerQueue).Query(func(rows pgx.Rows) (err error) {
		page, due, err = chooseQueues(rows, here, room)
		return err
	})
	err = h.transact(ctx, opening, func(tx pgx.Tx) (err error) {
		page.events, err = h.loadQueues(ctx, tx, due)
		return err
	})
	return page, err
}

// chooseQueues reads the rows of heldFronts. It returns the page, still without events, and the aggregates whose queues
// are due and have no lane here, up to the one whose payloads use up room, which is in bytes.
func chooseQueues(rows pgx.Rows, here census, room int64) (page heldPage, due []string, err error) {
	var aggregate string
	var dueBytes *int64 // of the payloads to load; nil: the queue is not due
	tag, err := pgx.ForEachRow(rows, []any{&aggregate, &dueBytes}, func() error {
		if room <= 0 { // this aggregate is left to the next page
			return nil
		}
		page.last = aggregate
		if dueBytes != nil && !here.has(aggregate) {
			room -= *dueBytes
			due = append(due, aggregate)
		}
		return nil
	})
	page.full = tag.RowsAffected() == heldAggregates || room <= 0
	return page, due, err
}

// loadQueues loads the first events of these aggregates' queues in inbox_held, in one round trip.
func (h *heldServer) loadQueues(ctx context.Context, tx pgx.Tx, aggregates []string) (events []*delivery, err error) {
	if len(aggregates) == 0 {
		return nil, nil
	}
	collect := func(rows pgx.Rows) (err error) {
		events, err = pgx.AppendRows(events, rows, scanHeld)
		return err
	}
	loads := &pgx.Batch{}
	for _, aggregate := range aggregates {
		loads.Queue(heldLoad, h.Name, aggregate, heldPerQueue).Query(collect)
	}
	err = tx.SendBatch(ctx, loads).Close()
	return events, err
}

// scanHeld makes a delivery of a row of heldLoad. The column loads serves as the number of deliveries, so that a held
// event which keeps ending its process is suspected of that like any other; see crash_suspects.go.
func scanHeld(row pgx.CollectableRow) (*delivery, error) {
	d := &delivery{}
	id := ""
	err := row.Scan(&d.lane, &d.place, &id, &d.Stream, &d.StreamSequence, &d.Subject, &d.Header, &d.Data,
		&d.attempts, &d.deliveries)
	d.readHeaders()
	d.ID = id
	d.pauses = d.attempts
	return d, err
}
