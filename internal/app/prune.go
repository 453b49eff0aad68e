package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/urfave/cli/v2"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/human"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/retention"
)

func (a *app) pruneCommand() *cli.Command {
	older := newSetting("older-than", "", "`age` by created_at from which rows are deleted, for example 72h; required")
	dry := newSwitch("dry-run", "only say what would be deleted")
	wait := newSetting("wait", "30s", "`time` for the relay to deliver the pending events first")
	return a.command("prune", "delete old events that are delivered, and no others",
		groupPostgres|groupTable|groupSlot|groupNATS|groupStream|groupSubject|groupOutput,
		[]*setting{older, dry, wait}, func(c common) work {
			cfg := retention.Config{
				Slot: c.Slot, OlderThan: a.reader.duration(older, time.Nanosecond), DryRun: a.reader.flag(dry), Wait: a.reader.duration(wait,
					0),
			}
			if cfg.OlderThan == 0 && len(a.reader.complaints) == 0 {
				a.reader.complain(complaint{key: "--older-than", text: "is required: the age from which rows are deleted, for example 72h"})
			}
			return func(ctx context.Context) error { return a.prune(ctx, c, cfg) }
		})
}

// pruned is the answer of prune. Its keys are stable.
type pruned struct {
	Rows       int64    `json:"rows"`
	Partitions []string `json:"partitions"`
	Busy       []string `json:"partitions_busy"`
	Earlier    int64    `json:"rows_from_before_the_slot"`
	NeverSent  int64    `json:"rows_never_sent"` // the deprecated name of rows_from_before_the_slot
	Parked     int64    `json:"rows_parked"`
	DryRun     bool     `json:"dry_run"`
}

func (a *app) prune(ctx context.Context, c common, cfg retention.Config) error {
	if err := longEnough(ctx, c, cfg.OlderThan); err != nil {
		return err
	}
	var result retention.Result
	err := c.WithPostgres(ctx, func(ctx context.Context, conn *pgx.Conn) (err error) {
		result, err = c.prune(ctx, conn, cfg)
		return err
	})
	var failed error
	if err != nil {
		failed = pruneError(c, result.Failed, err)
	}
	if failed != nil && result.Rows == 0 && len(result.Partitions) == 0 {
		return failed
	}
	if c.json {
		err = human.PrintJSON(a.stdout, pruned{
			Rows: result.Rows, Partitions: append([]string{}, result.Partitions...), Busy: append([]string{}, result.Busy...),
			Earlier: result.Earlier, NeverSent: result.Earlier, Parked: result.Parked, DryRun: cfg.DryRun,
		})
	} else {
		_, err = fmt.Fprint(a.stdout, pruneText(c, cfg, result))
	}
	return cmp.Or(err, failed)
}

// prune runs one pass. The first release did not record where its slots begin, so there the stream is the evidence: a repair
// that may send nothing records it, provided that no event is missing.
func (c common) prune(ctx context.Context, conn *pgx.Conn, cfg retention.Config) (retention.Result, error) {
	result, err := retention.Prune(ctx, conn, cfg)
	if !errors.Is(err, retention.ErrUnmarked) || cfg.DryRun || result.Rows > 0 || len(result.Partitions) > 0 {
		return result, err
	}
	compare := balance.Repair{
		Config: balance.Config{Config: c.Config, Wait: cfg.Wait}, Log: c.log,
		Agree: func(balance.Plan) (bool, error) { return false, nil },
	}
	if _, _, failed := compare.Run(ctx); failed != nil {
		return result, fmt.Errorf("%w The comparison with the stream failed: %w", err, failed)
	}
	return retention.Prune(ctx, conn, cfg)
}

// longEnough refuses an age below the stream's duplicate window. Within the window JetStream drops an event that is
// inserted again with the same id, and only the old row shows an operator why.
func longEnough(ctx context.Context, c common, age time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
	defer cancel()
	stream, err := c.InspectStream(ctx)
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

func pruneText(c common, cfg retention.Config, r retention.Result) string {
	did := "deleted"
	if cfg.DryRun {
		did = "would be deleted"
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s older than %s %s from %s\n", human.Plural(int(r.Rows), "row", "rows"),
		human.Span(cfg.OlderThan), did, c.Slot.TableNames())
	for _, name := range r.Partitions {
		fmt.Fprintf(&b, "  partition %s %s\n", name, strings.Replace(did, "deleted", "dropped", 1))
	}
	for _, name := range r.Busy {
		fmt.Fprintf(&b, "  partition %s stays: it has rows that are not delivered yet\n", name)
	}
	if r.Earlier > 0 {
		fmt.Fprintf(&b, "  %s: they may be older than slot %s, which then has not sent them. relay repair finds out\n",
			human.Plural(int(r.Earlier), "row stays", "rows stay"), c.Slot.Slot)
	}
	if r.Parked > 0 {
		fmt.Fprintf(&b, "  %s as parked: relay repair sends what can be stored by now, and says why the others cannot\n",
			human.Plural(int(r.Parked), "row stays", "rows stay"))
	}
	return b.String()
}

func pruneError(c common, table outbox.Table, err error) *finding.Error {
	const doing = "cannot prune"
	if denied, ok := errors.AsType[*pgconn.PgError](err); ok && denied.Code == "42501" {
		return &finding.Error{
			Code: finding.RetentionFailed, Err: err, Text: fmt.Sprintf("%s table %s: %s", doing, table, denied.Message),
			Fix: "GRANT SELECT, DELETE ON " + table.SQL() + " TO " + pgx.Identifier{c.Database.User}.Sanitize() +
				";\nor, where partitions are dropped, connect as the table's owner",
		}
	}
	for known, fix := range map[error]string{
		retention.ErrUnmarked: "relay repair", retention.ErrNotConfirmed: "relay status",
		retention.ErrNoCreatedAt: "delete by hand what the application no longer needs",
	} {
		if errors.Is(err, known) {
			return &finding.Error{Code: finding.RetentionFailed, Err: fmt.Errorf("%s: %w", doing, err), Fix: fix}
		}
	}
	return servers.Explain(doing, err)
}
