package workflow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/postgres/partition"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// Table is the result of CreateTable.
type Table struct {
	Name       outbox.Table
	Existed    bool
	Partitions []string // created
}

// CreateTable creates an outbox table and its next partitions, unless they exist. A cron job may repeat it in the
// leader's place.
func (p Pipeline) CreateTable(ctx context.Context, table outbox.Table, opts outbox.DDLOptions) (Table, error) {
	return p.createTable(ctx, table, opts, partition.Scheduled)
}

// createTable creates an outbox table and its next partitions, unless they exist, and adds a fix to an error. comment
// is for the new partitions: [partition.Scheduled], which shows that a job adds them, or empty.
func (p Pipeline) createTable(ctx context.Context, table outbox.Table, opts outbox.DDLOptions, comment string) (Table, error) {
	t := Table{Name: table}
	err := p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) (err error) {
		t.Existed, err = outbox.Create(ctx, conn, table, opts)
		if errors.Is(err, outbox.ErrNotOutbox) {
			return explainUnfitTable(ctx, conn, table, opts.Check, err)
		}
		if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok && pgErr.Code == "3F000" { // invalid_schema_name
			return &finding.Error{
				Err: err, Text: fmt.Sprintf("the schema of table %s does not exist on %s", table, p.Where()),
				Fix: "CREATE SCHEMA " + pgx.Identifier{table.Schema}.Sanitize() + ";",
			}
		}
		if err != nil {
			return servers.Explain(fmt.Sprintf("cannot create table %s on %s", table, p.Where()), err)
		}
		t.Partitions, err = p.addPartitions(ctx, conn, table, opts.PartitionByDay, comment)
		return err
	})
	return t, err
}

// Stream is the result of EnsureStream.
type Stream struct {
	State       stream.State
	Created     bool
	Newest      *stream.Message // of an existing stream, or nil
	Differences []string        // between an existing stream and the options
	Warnings    finding.List    // what a relay can run with; that includes a full stream, for which it waits
}

// EnsureStream creates the stream unless it exists, and returns it with the warnings about its settings. It never
// changes an existing stream: [Stream.Unfit] tells whether that differs from opts.
func (p Pipeline) EnsureStream(ctx context.Context, opts stream.Options) (s Stream, err error) {
	ctx, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
	defer cancel()
	s.Created, s.State, s.Newest, s.Differences, err = p.CreateStream(ctx, opts)
	if err != nil {
		return s, err
	}
	settings := slices.DeleteFunc(p.judgeStream(s.State), func(f finding.Finding) bool { return f.Level != finding.Warn })
	s.Warnings = slices.Concat(settings, s.State.JudgeLimits(), s.State.JudgeExpiry())
	return s, nil
}

// judgeStream returns the findings by which a relay accepts or refuses a stream.
func (p Pipeline) judgeStream(s stream.State) finding.List {
	return append(s.Findings(p.Subject.String()), s.JudgeFence(p.Fence, p.Subject.String())...)
}

// Unfit returns the differences as an error, or nil.
func (s Stream) Unfit() error {
	if len(s.Differences) == 0 {
		return nil
	}
	return &finding.Error{
		Err: fmt.Errorf("stream %s exists and does not fit: %s", s.State.Name, strings.Join(s.Differences, "; ")),
		Fix: "nothing was changed: edit it (nats stream edit " + quote.Shell(s.State.Name) + "), or choose another name with --stream",
	}
}

// CreateSlot creates the publication and the slot unless they exist, and adds new tables to both. Then it stores the
// set-up, unless an earlier one was lost. A zero timeout is the default.
func (p Pipeline) CreateSlot(ctx context.Context, timeout time.Duration) (slot.Created, error) {
	// Whether a set-up was lost is read first, from the catalog as it is before the creation. If both steps fail, the
	// error of createSlot comes first, because it explains better why a server does not answer.
	before, readErr := p.readLoss(ctx)
	made, err := p.createSlot(ctx, timeout)
	if err = cmp.Or(err, readErr); err != nil {
		return made, err
	}
	// This command does not compare its settings with the stream. If it stored them, setup and run would no longer see
	// the loss, and would not compare them either.
	if before.loss == lost {
		p.Log.Warn("the stored set-up is gone or unreadable, and this command does not replace it", "code", finding.SetupLost,
			"fix", "give relay setup or relay run the flags that the slot was set up with")
		return made, nil
	}
	p.Given.IDHeader = p.isNewSlot(before.catalog, nil)
	return made, p.remember(ctx, made, false)
}

// isNewSlot reports whether a slot that is created now begins a set-up, whose messages get the id header. The
// replacement of a lost slot continues the old set-up instead. newest is the stream's newest message; nil if there is
// none, or NATS was not asked.
func (p Pipeline) isNewSlot(catalog slot.State, newest *stream.Message) bool {
	if catalog.Slot != nil || p.Stored.Found() {
		return false
	}
	// The stream's messages also outlive a deliberate clean-up, which drops slot and publication. So they show a lost
	// slot only while the publication exists.
	streamed := newest != nil && newest.Of(p.Slot.Slot)
	replaces := catalog.Publication != nil && (streamed || servers.WithoutStream(catalog).Served(p.Slot))
	return !replaces
}

// createSlot runs [slot.Create] on the primary, and explains its error. A zero timeout is the default.
func (p Pipeline) createSlot(ctx context.Context, timeout time.Duration) (slot.Created, error) {
	database, err := p.DatabaseFor(ctx)
	if err != nil {
		return slot.Created{}, p.ConnectError(err)
	}
	opts := p.createOptions()
	opts.Timeout = timeout
	made, err := slot.Create(ctx, database, p.Slot, opts)
	if _, ok := errors.AsType[*pgconn.ConnectError](err); ok {
		return made, p.ConnectError(err)
	}
	if err != nil {
		return made, servers.Explain(fmt.Sprintf("cannot create slot %q on %s", p.Slot.Slot, p.Where()), err)
	}
	return made, nil
}

func (p Pipeline) createOptions() slot.CreateOptions {
	return slot.CreateOptions{
		Failover: p.Failover, OnWait: p.tellWaiting(),
		OnCount: p.tellRows("count"), OnFirstServed: p.listEarlier,
	}
}

// tellWaiting returns a function that logs the transactions which a new slot waits for.
func (p Pipeline) tellWaiting() func([]slot.Transaction) {
	var told string
	return func(waiting []slot.Transaction) {
		texts := make([]string, len(waiting))
		for i, t := range waiting {
			texts[i] = t.String()
		}
		if text := strings.Join(texts, "; "); text != told {
			told = text
			p.Log.Info("waiting for running transactions", "slot", p.Slot.Slot, "transactions", text)
		}
	}
}

// DropSlot drops the slot. Its documents in relay_state stay for a repair, unless the publication is dropped, too. Then
// they are deleted, except for the ledger's, if the state is available.
func (p Pipeline) DropSlot(ctx context.Context, opts slot.DropOptions) error {
	return p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		if err := slot.Drop(ctx, conn, p.Slot, opts); err != nil || !opts.Publication {
			return err
		}
		if err := state.Forget(ctx, conn, p.Slot.Slot); !errors.Is(err, state.ErrUnavailable) {
			return err
		}
		return nil
	})
}
