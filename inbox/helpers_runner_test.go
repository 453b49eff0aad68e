package inbox

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/consumer/inboxdb"
	"github.com/relay/relay/internal/sandbox"
)

// markTransaction sets the mark of another replica's transaction: its scope, identity and replica.
const markTransaction = `SELECT pg_advisory_xact_lock_shared($1::int, $3::int), pg_advisory_xact_lock_shared($2::int, $3::int)`

// database opens db as Run does, but does not inspect it.
func database(t testing.TB, db DB, log *slog.Logger) *inboxdb.Database {
	t.Helper()
	opened, err := inboxdb.Open(t.Context(), db, 0, log)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(opened.Close)
	return opened
}

// idleService returns a service on the world's database that does nothing by itself, so that a test can take the steps
// of its roles one by one. The world fills in what cfg leaves out.
func (m *consumerWorld) idleService(cfg Config) *service {
	cfg.Name = m.name
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	if cfg.DB == nil {
		cfg.DB = m.pool
	}
	if cfg.Handle == nil {
		cfg.Handle = effect
	}
	cfg = cfg.withDefaults()
	s := &service{
		Config: cfg, replica: 1, db: database(m.t, cfg.DB, cfg.Log), extended: true, keepsHistory: true,
		mayRenew: true, gate: newGate(cfg.MaxPause), slots: make(chan struct{}, cfg.Concurrency),
	}
	m.t.Cleanup(s.repeats.flush)
	return s
}

// heldServer also serves a test that needs any workers, because its own send no acks.
func (m *consumerWorld) heldServer(cfg Config) *heldServer { return m.idleService(cfg).newHeldServer() }

func (m *consumerWorld) retrier(cfg Config) *retrier { return m.idleService(cfg).newRetrier() }

// session returns one of the world's JetStream consumer, before its run.
func (m *consumerWorld) session(cfg Config) *session {
	m.t.Helper()
	consumer, err := m.stream.Consumer(m.t.Context(), m.name)
	m.must(err)
	s := m.idleService(cfg)
	return s.newSession(source{consumer: consumer, info: consumer.CachedInfo()}, s.Log)
}

// sessionWithoutServers returns a session for a test that asks no server, or sets a consumer of its own.
func sessionWithoutServers(cfg Config) *session {
	s := &service{Config: cfg}
	return s.newSession(source{info: &jetstream.ConsumerInfo{}}, cmp.Or(cfg.Log, slog.New(slog.DiscardHandler)))
}

// event returns the delivery of what publishNumbered stores, without a message of JetStream to ack.
func (m *consumerWorld) event(i, aggregates int) *delivery {
	msg := m.message(fmt.Sprint("e", i), fmt.Sprint("a", i%aggregates), 1+i/aggregates)
	d := &delivery{Message: Message{
		Subject: msg.Subject, Header: msg.Header, Data: msg.Data, Stream: m.name, StreamSequence: uint64(i + 1),
	}}
	d.readHeaders()
	d.lane = "a" + d.AggregateID
	return d
}

// insertDead sets an event aside, as another replica would.
func (m *consumerWorld) insertDead(d *delivery, reason string) {
	m.t.Helper()
	m.exec(claim, m.name, d.ID)
	m.exec(deadInsert, deadRow(m.name, d, d.ID, reason, 1)...)
}

// insertHeld appends events to their queues in inbox_held, as another replica would.
func (m *consumerWorld) insertHeld(events ...*delivery) {
	m.t.Helper()
	statements := &pgx.Batch{}
	other := m.idleService(Config{})
	for _, d := range events {
		other.queueHold(statements, d, 0, 0)
	}
	m.must(m.pool.SendBatch(m.t.Context(), statements).Close())
}

// loadHeld returns the events of inbox_held that are due.
func (m *consumerWorld) loadHeld(r *heldServer) []*delivery {
	m.t.Helper()
	page, err := r.loadHeldPage(m.t.Context(), "", census{}, payloadBudget)
	m.must(err)
	return page.events
}

// expectRows fails the test unless a table has so many rows now, beside those of the neighbours.
func (m *consumerWorld) expectRows(table string, want int) {
	m.t.Helper()
	var rows int
	m.must(m.pool.QueryRow(m.t.Context(), withoutNeighbours(`SELECT count(*) FROM `+table)).Scan(&rows))
	if rows != want {
		m.t.Errorf("%s has %d rows, want %d", table, rows, want)
	}
}

// execIn runs a statement in a transaction of openTransaction.
func (m *consumerWorld) execIn(tx pgx.Tx, statement string, args ...any) {
	m.t.Helper()
	_, err := tx.Exec(m.t.Context(), statement, args...)
	m.must(err)
}

// begin calls work in the background, and reports whether it has come to wait for a lock, instead of returning. result
// waits for its error.
func (m *consumerWorld) begin(work func() error) (blocked bool, result func() error) {
	m.t.Helper()
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		err = work()
	}()
	result = func() error {
		<-done
		return err
	}
	sandbox.WaitFor(m.t, limit, "the work waits for a lock, or returns", func() (bool, error) {
		const waits = `SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock')`
		err := m.pool.QueryRow(m.t.Context(), waits).Scan(&blocked)
		return blocked || ended(done), err
	})
	return blocked, result
}

// beginBlocked is begin for work that must wait for a lock.
func (m *consumerWorld) beginBlocked(work func() error) (result func() error) {
	m.t.Helper()
	blocked, result := m.begin(work)
	if !blocked {
		m.t.Fatalf("the work has not waited for the other transaction, and returns %v", result())
	}
	return result
}

// doUnblocked calls work, which must neither wait for a lock nor fail.
func (m *consumerWorld) doUnblocked(work func() error) {
	m.t.Helper()
	blocked, result := m.begin(work)
	if blocked {
		m.t.Fatal("the work waits for the other transaction")
	}
	m.must(result())
}

// idsIn returns the service's event ids in a table, in the order of the ids. A WHERE clause may follow the table.
func (m *consumerWorld) idsIn(table string) (ids string) {
	m.t.Helper()
	query := `SELECT coalesce(string_agg(event_id, ' ' ORDER BY event_id), '') FROM ` + table
	m.must(m.pool.QueryRow(m.t.Context(), withoutNeighbours(query)).Scan(&ids))
	return ids
}

// startOver deletes the effects and the service's records, so that the next case of a test can use the same world.
func (m *consumerWorld) startOver() {
	m.t.Helper()
	statements := `DELETE FROM effects`
	for _, table := range []string{Table, SequencesTable, DeadTable, HeldTable, "inbox_discarded"} {
		statements += fmt.Sprintf(`; DELETE FROM %s WHERE consumer = '%s'`, table, m.name)
	}
	m.exec(statements)
}

// events returns the first deliveries of event.
func (m *consumerWorld) events(n, aggregates int) (events []*delivery) {
	for i := range n {
		events = append(events, m.event(i, aggregates))
	}
	return events
}

func joined(events []*delivery) string { return strings.Join(idsOf(events), " ") }

// inBackground calls work until stop, or until the end of the test. stop waits for it.
func inBackground(t testing.TB, work func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { work(ctx) })
	stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(stop)
	return stop
}

// sentMsg is a message of JetStream that keeps the consumer's last answer to it.
type sentMsg struct {
	jetstream.Msg
	header nats.Header
	meta   jetstream.MsgMetadata
	answer string
}

func (m *sentMsg) Metadata() (*jetstream.MsgMetadata, error) { return &m.meta, nil }
func (m *sentMsg) Headers() nats.Header                      { return m.header }
func (*sentMsg) Subject() string                             { return "x" }
func (*sentMsg) Data() []byte                                { return nil }
func (m *sentMsg) Ack() error                                { return m.keep("ack") }
func (m *sentMsg) DoubleAck(context.Context) error           { return m.keep("ack") }
func (m *sentMsg) Nak() error                                { return m.keep("nak") }
func (m *sentMsg) TermWithReason(string) error               { return m.keep("term") }

func (m *sentMsg) keep(answer string) error {
	m.answer = answer
	return nil
}

// answerable gives each event a sentMsg. The function returns the answers so far, with "-" for none.
func answerable(events []*delivery) (answers func() string) {
	var messages []*sentMsg
	for _, d := range events {
		msg := &sentMsg{answer: "-"}
		d.msg = msg
		messages = append(messages, msg)
	}
	return func() string {
		var all []string
		for _, msg := range messages {
			all = append(all, msg.answer)
		}
		return strings.Join(all, " ")
	}
}
