package balance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// Trace tells where one event is.
type Trace struct {
	ID        string
	Kind      Kind            // of a row
	Reason    string          // why the stream does not have the event; empty also if the search did not end
	Read      bool            // the tables were read
	Table     *outbox.Table   // that has the row; nil: none has
	CreatedAt time.Time       // of the row, or else of the id; zero: not known
	Message   *stream.Message // nil if the stream does not have the event
	Consumers []stream.Consumer
	MendSQL   string // inserts an unstorable event again, once a person has corrected the statement
	// Rule names the rule that has decided Kind, and RuleReason says why it applies. Both are empty without a row.
	Rule, RuleReason string
	AggregateID      string // of the message, or else of the row; empty if the event has none
}

// ErrMost is the error of Find if the event may be behind the messages that it was allowed to read.
var ErrMost = reconcile.ErrMost

// Find looks for one event in the tables and in the stream, and changes nothing. A row gets the verdict of [Compare].
// JetStream has no index of ids, so without a row Find seeks the message by time: from Config.Since on, or else around
// the time in a UUIDv7, and among the newest messages. Beside an error the trace is valid as far as it goes: without
// NATS it has the row, and without the right to read the tables it has the message.
func Find(ctx context.Context, cfg Config, id string) (t *Trace, err error) {
	t = &Trace{ID: id, Kind: Unknown}
	err = cfg.WithPostgres(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		row, err := cfg.findRow(ctx, conn, t)
		t.Read = err == nil
		if err != nil {
			return err
		}
		return cfg.traceStream(ctx, conn, t, row)
	})
	// The tables could not be read, so the stream has not been searched yet.
	if !t.Read && ctx.Err() == nil {
		err = errors.Join(err, cfg.traceStream(ctx, nil, t, tracedRow{}))
	}
	if t.Message != nil {
		t.AggregateID = cmp.Or(t.Message.AggregateID, t.AggregateID)
	}
	return t, err
}

type tracedRow struct {
	id        string    // as PostgreSQL writes it
	committed time.Time // or else created
}

// findRow looks for the event's row in the tables that this role can read. It sets t.Table, t.CreatedAt and
// t.AggregateID if it finds one.
func (cfg Config) findRow(ctx context.Context, conn *pgx.Conn, t *Trace) (row tracedRow, err error) {
	state, err := slot.Inspect(ctx, conn, cfg.Slot)
	if err != nil {
		return row, err
	}
	tables, skipped, err := rowset.Readable(ctx, conn, cfg.Slot, state)
	if err != nil {
		return row, err
	}
	for _, table := range tables {
		row, err := cfg.lookUp(ctx, conn, table, t, aggregateColumn(table))
		if isDataException(err) {
			// PostgreSQL refuses to send an aggregate that is no valid text, and such a row must still be found.
			row, err = cfg.lookUp(ctx, conn, table, t, "NULL")
		}
		wrongType := isDataException(err) // the text is no id of this column's type
		if errors.Is(err, pgx.ErrNoRows) || wrongType {
			continue
		}
		return row, err
	}
	return row, rowset.Hidden(skipped)
}

// lookUp reads the event's row in one table, and puts its table, time and aggregate into the trace. aggregate is an SQL
// expression. Without an index on the id, each call scans the table.
func (cfg Config) lookUp(
	ctx context.Context, conn *pgx.Conn, table rowset.Table, t *Trace, aggregate string,
) (row tracedRow, err error) {
	id := cfg.Slot.Column(outbox.ColumnID)
	query := "SELECT format('%s', " + id + "), " + cmp.Or(table.Created, "NULL::timestamptz") +
		", CASE WHEN current_setting('track_commit_timestamp')::bool THEN pg_xact_commit_timestamp(xmin) END" +
		", format('%s', " + aggregate + ") FROM " + table.From.SQL() + " WHERE " + id + " = " + quote.SQL(t.ID) + " LIMIT 1"
	var created, committed pgtype.Timestamptz
	if err := conn.QueryRow(ctx, query).Scan(&row.id, &created, &committed, &t.AggregateID); err != nil {
		return row, err
	}
	if year := created.Time.Year(); year > 1 && year < 9999 { // JSON has no other times
		t.CreatedAt = created.Time
	}
	t.Table = &table.Table
	row.committed = cmp.Or(committed.Time, t.CreatedAt)
	return row, nil
}

// aggregateColumn returns the SQL for the aggregate of a table's row, NULL if the table has no such column.
func aggregateColumn(table rowset.Table) string {
	if table.Catalog.Column(table.Layout.Column(outbox.ColumnAggregateID)) == nil {
		return "NULL"
	}
	return table.Column(outbox.ColumnAggregateID)
}

// isDataException reports whether PostgreSQL has refused a value.
func isDataException(err error) bool {
	refusal, refused := errors.AsType[*pgconn.PgError](err)
	return refused && refusal.Code[:2] == "22"
}

// traceStream completes the trace after the search for the row. It looks for the event's message, gives the verdict,
// and adds the stream's consumers if there is a message. conn is needed only if the event has a row.
func (cfg Config) traceStream(ctx context.Context, conn *pgx.Conn, t *Trace, row tracedRow) error {
	if id, err := uuid.Parse(t.ID); err == nil && id.Version() == 7 && t.CreatedAt.IsZero() {
		t.CreatedAt = time.Unix(id.Time().UnixTime())
	}
	return cfg.WithNATS(ctx, func(ctx context.Context, nc *nats.Conn) (err error) {
		r := &stream.Reader{Conn: nc, Domain: cfg.NATS.JSDomain, Subjects: ">"}
		if r.Stream, err = stream.Inspect(ctx, nc, r.Domain, cfg.Stream); err != nil {
			return err
		}
		if err := cfg.seek(ctx, r, t, row.committed); err != nil {
			return err
		}
		switch {
		case t.Table != nil:
			if err := cfg.traceRow(ctx, conn, nc, t, row.id); err != nil {
				return err
			}
		case t.Message != nil:
			t.Kind = Stored
		default:
			t.Reason = cfg.whyUnknown(t)
		}
		if t.Message == nil {
			return nil
		}
		t.Consumers, err = r.Consumers(ctx)
		return err
	})
}

// traceRow compares the rows with the event's id, and puts the verdict into the trace. It leaves Options.Peek
// unset, and so never takes the slot, since anybody may start a trace on the status page.
func (cfg Config) traceRow(ctx context.Context, conn *pgx.Conn, nc *nats.Conn, t *Trace, id string) error {
	o := reconcile.Options{Config: cfg.Config, Wait: time.Second, Progress: cfg.Progress}
	hint := uint64(0)
	o.Slot.Tables = []outbox.Table{*t.Table}
	if t.Message != nil {
		hint = t.Message.Sequence
		o.Wait = 0 // Wait gives the slot time to confirm a pending event, and this one is in the stream already
	}
	selected := reconcile.Event(id, hint, cfg.Most)
	return reconcile.Run(ctx, conn, nc, selected, o, func(ctx context.Context, base *reconcile.Comparison) error {
		worst, err := worstVerdict(ctx, base)
		if err != nil {
			return err
		}
		c := newComparison(base)
		defer c.absent.Close()
		return c.describe(ctx, t, worst)
	})
}

// worstVerdict returns the verdict on a traced id. Several rows can have the id: an unsettled verdict goes before a
// settled one.
func worstVerdict(ctx context.Context, c *reconcile.Comparison) (reconcile.Verdict, error) {
	var worst *reconcile.Verdict
	err := c.Each(ctx, func(v reconcile.Verdict) {
		if worst == nil || !v.Kind.Settled() {
			worst = &v
		}
	})
	if err != nil {
		return reconcile.Verdict{}, err
	}
	if worst == nil {
		return reconcile.Verdict{}, errors.New("its row was deleted during the search: try again")
	}
	return *worst, nil
}

// describe puts the verdict on a row into the trace: its rule, its kind, and either the event's message or the reason
// why the stream lacks it.
func (c *comparison) describe(ctx context.Context, t *Trace, v reconcile.Verdict) error {
	t.Rule = v.Rule.Name()
	t.RuleReason = v.Rule.Reason()
	t.Message = nil
	if v.Kind == verdict.Stored {
		m, err := c.Reader().At(ctx, v.Sequence())
		if err == nil {
			m.Payload = nil
			m.Header = nil
			t.Kind = Stored
			t.Message = &m
			return nil
		}
		if !errors.Is(err, stream.ErrNoMessage) {
			return err
		}
		v.Kind = verdict.Expired // the message is gone by now, as when a consumer has removed it
	}
	t.Kind = kindOf(v.Kind)
	t.Reason = c.reason(v)
	if !owed(v) && t.Kind != Pending {
		return nil
	}
	// Only the row's content shows whether an event that is owed or pending can be stored at all.
	err := c.fetchAll(ctx, []reconcile.Verdict{v}, "", c.reportOwed)
	if found := c.report.Examples[Unstorable]; len(found) > 0 {
		t.Kind = Unstorable
		t.Reason = found[0].Reason
		t.MendSQL = c.report.MendSQL
	}
	return err
}

// whyUnknown returns the reason for the trace of an id for which neither a row nor a message was found. It names the
// limits of the search.
func (cfg Config) whyUnknown(t *Trace) string {
	if t.CreatedAt.IsZero() && cfg.Since.IsZero() {
		return fmt.Sprintf("nothing tells when the event was written, so only the newest %d messages were looked at; "+
			"--since looks at more", newest)
	}
	why := "its transaction has not committed, or the event is gone from both"
	if !t.Read {
		why = "no message of about that time has the id"
	}
	if cfg.Since.IsZero() {
		why += fmt.Sprintf("; of the later messages only the newest %d were read, and --since reads more", newest)
	}
	return why
}
