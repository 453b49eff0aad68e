package slot

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/postgres/pgtext"
)

const (
	pollEvery   = 100 * time.Millisecond
	reportEvery = time.Second
)

// Transaction is a write transaction that a new slot waits for. PostgreSQL shows times and state of other roles'
// transactions only to members of pg_monitor.
type Transaction struct {
	PID         int32  // 0 for a prepared transaction
	Prepared    string // a prepared transaction's name
	User        string
	Database    string
	Application string
	State       string     // of pg_stat_activity: active, idle in transaction, ...
	Since       *time.Time // start of the transaction; nil if hidden
	QueryStart  *time.Time // start of its last statement; nil if hidden
}

// String names the transaction in one phrase.
func (t Transaction) String() string {
	s := fmt.Sprintf("pid %d", t.PID)
	if t.PID == 0 {
		s = fmt.Sprintf("prepared transaction %q", t.Prepared)
	}
	if t.Application != "" {
		s += fmt.Sprintf(" (%s)", t.Application)
	}
	s += fmt.Sprintf(" of user %q in database %q", t.User, t.Database)
	if t.State != "" {
		s += ", " + t.State
	}
	if t.Since != nil {
		s += ", running since " + t.Since.Format(time.RFC3339)
	}
	return s
}

// waitingSQL lists the transactions with an id. It finds them by their locks, which every role may see.
const waitingSQL = `
SELECT * FROM (
	SELECT DISTINCT l.pid, '', coalesce(a.usename::text, ''), coalesce(a.datname::text, ''), coalesce(a.application_name, ''),
		coalesce(a.state, ''), a.xact_start AS since, a.query_start
	FROM pg_locks l LEFT JOIN pg_stat_activity a ON a.pid = l.pid
	WHERE l.locktype = 'transactionid' AND l.mode = 'ExclusiveLock' AND l.granted AND l.pid IS NOT NULL
		AND l.pid <> pg_backend_pid() AND l.pid <> $1::int
	UNION ALL
	SELECT 0, gid, owner::text, database::text, '', 'prepared', prepared, NULL FROM pg_prepared_xacts) AS w
ORDER BY since NULLS LAST`

// transactions returns the running write transactions, oldest first, without that of the backend except.
func transactions(ctx context.Context, conn *pgx.Conn, except uint32) ([]Transaction, error) {
	rows, err := conn.Query(ctx, waitingSQL, pgx.QueryExecModeExec, int64(except))
	if err != nil {
		return nil, fmt.Errorf("list running transactions: %w", err)
	}
	list, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (t Transaction, err error) {
		err = row.Scan(&t.PID, &t.Prepared, &t.User, &t.Database, &t.Application, &t.State, &t.Since, &t.QueryStart)
		return t, err
	})
	if err != nil {
		return nil, fmt.Errorf("list running transactions: %w", err)
	}
	return list, nil
}

// poll calls done until it reports true or fails, or ctx ends. Meanwhile it reports the transactions that Create waits
// for.
func (c *creation) poll(ctx context.Context, done func() (bool, error)) error {
	report := c.reporter(0)
	for {
		ok, err := done()
		if ok || err != nil {
			return err
		}
		if err := report(ctx); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(pollEvery):
		}
	}
}

// reporter returns a function to call at each poll. That function lists the running write transactions, apart from that
// of the backend except, keeps them in c.waiting, and passes them to OnWait. It does so for the first time after two
// polls, and then once in reportEvery.
func (c *creation) reporter(except uint32) func(context.Context) error {
	due := time.Now().Add(2 * pollEvery)
	return func(ctx context.Context) error {
		if time.Now().Before(due) {
			return nil
		}
		due = time.Now().Add(reportEvery)
		waiting, err := transactions(ctx, c.conn, except)
		if err != nil {
			return err // c.waiting keeps the last list, for the error of a timeout
		}
		c.waiting = waiting
		if c.opts.OnWait != nil && len(c.waiting) > 0 {
			c.opts.OnWait(c.waiting)
		}
		return nil
	}
}

// readySlot is a new slot.
type readySlot struct {
	release    func() // closes the replication connection, which ends the snapshot and a temporary slot
	consistent pglogrepl.LSN
	snapshot   string
	system     string
}

// replication opens a replication connection.
func (c *creation) replication(ctx context.Context) (*pgconn.PgConn, error) {
	config := c.cc.Copy()
	config.RuntimeParams["replication"] = "database"
	pgtext.SetOnConnect(&config.Config, "SET wal_sender_timeout = 0;") // the first keepalive would start that timer
	conn, err := pgconn.ConnectConfig(ctx, &config.Config)
	if sqlState(err) == codeInsufficientPrivilege && !c.state.CanReplicate {
		return nil, &finding.Error{
			Code: finding.RoleReplication, Err: err, Text: reason(err), Fix: c.state.Provider.LetReplicate(c.state.Role),
		}
	}
	return conn, err
}

// makeSlot makes the slot over its own replication connection. The command runs on another goroutine. This one watches
// the clock and the other transactions, and returns only when the command has ended.
func (c *creation) makeSlot(ctx context.Context) (readySlot, error) {
	repl, err := c.replication(ctx)
	if err != nil {
		return readySlot{}, c.failed(ctx, "open a replication connection", err)
	}
	stopKeepAlive := pgtext.KeepWalsenderAlive(repl)
	release := func() {
		closeConn(ctx, repl)
		stopKeepAlive()
	}
	walsender, err := pgtext.BackendPID(ctx, repl)
	if err != nil {
		release()
		return readySlot{}, c.failed(ctx, "open a replication connection", err)
	}
	done := make(chan slotResult, 1)
	go func() {
		ready, err := createSlot(context.WithoutCancel(ctx), repl, c.command())
		done <- slotResult{ready, err}
	}()
	result, stop := c.awaitCommand(ctx, walsender, done)
	if stop != nil {
		cancelCommand(ctx, repl, done)
		release()
		return readySlot{}, c.removeCancelled(ctx, walsender, stop)
	}
	if result.err != nil {
		release()
		return readySlot{}, c.failed(ctx, fmt.Sprintf("create slot %q", c.cfg.Slot), result.err)
	}
	result.ready.release = release
	return result.ready, nil
}

// slotResult is how CREATE_REPLICATION_SLOT has ended.
type slotResult struct {
	ready readySlot
	err   error
}

// awaitCommand waits for the result of the command that a walsender runs, and meanwhile reports the transactions that
// it waits for. If ctx ends or a report fails, the command is still running, and stop is the reason to cancel it.
func (c *creation) awaitCommand(
	ctx context.Context, walsender uint32, done <-chan slotResult,
) (result slotResult, stop error) {
	ticker := time.NewTicker(pollEvery)
	defer ticker.Stop()
	report := c.reporter(walsender)
	for {
		select {
		case result = <-done:
			return result, nil
		case <-ctx.Done():
			return slotResult{}, c.failed(ctx, "", nil)
		case <-ticker.C:
			if err := report(ctx); err != nil {
				return slotResult{}, c.failed(ctx, fmt.Sprintf("create slot %q", c.cfg.Slot), err)
			}
		}
	}
}

// cancelCommand cancels the command that runs on repl, even if ctx has ended, and waits until done has its result.
func cancelCommand(ctx context.Context, repl *pgconn.PgConn, done <-chan slotResult) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	// A proxy can also drop the request without an error, so removeCancelled does not rely on it.
	_ = repl.CancelRequest(ctx)
	select {
	case <-done:
	case <-ctx.Done():
		// The server does not answer. Closing the socket ends the command on this side; the server may still wait.
		_ = repl.Conn().Close()
		<-done
	}
}

// command returns the replication command. The slot's name is valid, so it needs no quotes.
func (c *creation) command() string {
	options := " EXPORT_SNAPSHOT"
	switch {
	case c.opts.Failover && !c.temporary:
		options = " (SNAPSHOT 'export', FAILOVER true)"
	case c.state.ServerVersion >= 150000:
		options = " (SNAPSHOT 'export')"
	}
	kind := " LOGICAL pgoutput"
	if c.temporary {
		kind = " TEMPORARY" + kind
	}
	return "CREATE_REPLICATION_SLOT " + c.cfg.Slot + kind + options
}

// createSlot runs CREATE_REPLICATION_SLOT, whose row has the name, the consistent point and the snapshot.
func createSlot(ctx context.Context, repl *pgconn.PgConn, command string) (readySlot, error) {
	// IDENTIFY_SYSTEM comes first, because any command after CREATE_REPLICATION_SLOT would end the exported snapshot.
	system, err := pglogrepl.IdentifySystem(ctx, repl)
	if err != nil {
		return readySlot{}, err
	}
	results, err := repl.Exec(ctx, command).ReadAll()
	if err != nil {
		return readySlot{}, err
	}
	if len(results) != 1 || len(results[0].Rows) != 1 || len(results[0].Rows[0]) < 3 {
		return readySlot{}, errors.New("unexpected answer to CREATE_REPLICATION_SLOT")
	}
	row := results[0].Rows[0]
	lsn, err := pglogrepl.ParseLSN(string(row[1]))
	if err != nil {
		return readySlot{}, err
	}
	return readySlot{consistent: lsn, snapshot: string(row[2]), system: system.SystemID}, nil
}

// removeCancelled makes sure that the slot is gone after its creation was cancelled. It ends a walsender that still
// waits, whose unfinished slot the server then drops, and drops a slot that became ready at the last moment. It returns
// stop, the reason for the cancellation. If it cannot make sure, the error adds that the slot may be left.
func (c *creation) removeCancelled(ctx context.Context, walsender uint32, stop error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	left := leftover(stop, fmt.Sprintf("perhaps slot %q", c.cfg.Slot), "relay slot list")
	conn, err := pgx.ConnectConfig(ctx, c.cc)
	if err != nil {
		return left
	}
	defer closeConn(ctx, conn)
	_, err = conn.Exec(ctx, `SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = $1::name AND active_pid = $2::int`,
		pgx.QueryExecModeExec, c.cfg.Slot, int64(walsender))
	if err != nil {
		return left
	}
	for {
		state, err := Inspect(ctx, conn, c.cfg)
		if err != nil {
			return left
		}
		switch {
		case state.Slot == nil:
			return stop
		case !state.Slot.Active && state.Slot.ConfirmedFlushLSN != nil:
			if err := discard(ctx, conn, c.cfg); err != nil {
				return left
			}
			return stop
		}
		select {
		case <-ctx.Done():
			return left
		case <-time.After(pollEvery):
		}
	}
}

// Unlimited removes the time limits of a session, which the role or the database may have set. They would end a session
// that holds a snapshot or a temporary slot, or a statement that reads a large table.
func Unlimited(ctx context.Context, conn *pgconn.PgConn) error {
	if err := pgtext.Apply(ctx, conn, pgtext.Unlimited); err != nil {
		return fmt.Errorf("remove the time limits of the session: %w", err)
	}
	return nil
}
