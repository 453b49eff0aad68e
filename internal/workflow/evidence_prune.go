package workflow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/postgres/partition"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/sqlfix"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/retention"
)

// Prune deletes old rows that are delivered. It puts the pipeline's slot and stream into cfg, and adds a fix to an
// error. The result is valid even with an error.
func (p Pipeline) Prune(ctx context.Context, cfg retention.Config) (result retention.Result, err error) {
	if err := p.longEnough(ctx, cfg.OlderThan); err != nil {
		return result, err
	}
	var denied *partition.Table // the partitioned table on which a privilege was missing, or nil
	err = p.WithNATS(ctx, func(ctx context.Context, nc *nats.Conn) error {
		cfg.Slot, cfg.NATS, cfg.Stream, cfg.JSDomain = p.Slot, nc, p.Stream, p.NATS.JSDomain
		return p.WithPostgres(ctx, func(ctx context.Context, conn *pgx.Conn) (err error) {
			result, err = retention.Prune(ctx, conn, cfg)
			if partition.Denied(err) {
				denied, _ = partition.Inspect(ctx, conn, result.Failed, "") // without it, the fix is that for a plain table
			}
			return p.adviseAge(ctx, conn, err)
		})
	})
	if err != nil {
		return result, withGrants(p.pruneError(result.Failed, err), denied)
	}
	return result, nil
}

// longEnough refuses an age below the stream's duplicate window. Within that time JetStream drops an event that is
// inserted again with the same id, and only the old row shows an operator why.
func (p Pipeline) longEnough(ctx context.Context, age time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
	defer cancel()
	stream, err := p.InspectStream(ctx)
	if err != nil {
		return err
	}
	if age >= stream.DuplicateWindow {
		return nil
	}
	return &finding.Error{
		Code: finding.RetentionShort, Fix: fmt.Sprintf("give an age of at least %s", stream.DuplicateWindow),
		Err: fmt.Errorf("rows must stay for the duplicate window of stream %s, %s, not only for %s",
			stream.Name, human.Span(stream.DuplicateWindow), human.Span(age)),
	}
}

// pruneError adds the fix to the error of a pass that has failed at a table.
func (p Pipeline) pruneError(table outbox.Table, err error) *finding.Error {
	const doing = "cannot prune"
	if denied, ok := errors.AsType[*pgconn.PgError](err); ok && denied.Code == "42501" { // insufficient_privilege
		grants := sqlfix.GrantOnTable("SELECT, DELETE", table.Schema, table.Name, p.Database.User)
		return &finding.Error{
			Code: finding.RetentionFailed, Err: err, Text: fmt.Sprintf("%s table %s: %s", doing, table, denied.Message),
			Fix: sqlfix.Noted(grants, "if the table has partitions, also on each of them"),
		}
	}
	var fix string
	switch {
	case errors.Is(err, retention.ErrNotConfirmed):
		fix = "relay status"
	case errors.Is(err, retention.ErrNoCreatedAt):
		fix = cmp.Or(finding.Fix(err), "relay doctor --production")
	default:
		return servers.Explain(doing, err)
	}
	return &finding.Error{Code: finding.RetentionFailed, Err: fmt.Errorf("%s: %w", doing, err), Fix: fix}
}
