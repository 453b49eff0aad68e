package inbox

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/consumer/inboxdb"
	"github.com/relay/relay/internal/consumer/inboxrow"
)

// mostCopyBytes bounds the copy of the filters in a consumer's metadata, which is part of each answer about the consumer.
const mostCopyBytes = 8 << 10

// widenFilter adds the wanted subjects to a consumer's filter, if that lacks any. The same update copies the history of
// the filters into the consumer's metadata, with the time of this change; see inboxrow.CopyKey.
func widenFilter(
	ctx context.Context, db DB, stream jetstream.Stream, consumer jetstream.Consumer, wanted []string, log *slog.Logger,
) (jetstream.Consumer, error) {
	info := consumer.CachedInfo()
	if _, wider := widened(info.Config, wanted); !wider {
		return consumer, nil
	}
	var filters []inboxrow.Filter
	err := untilUp(ctx, log, "PostgreSQL", inboxdb.Down, func() (err error) {
		filters, err = closeFilter(ctx, db, info)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("record its filter in inbox_consumers: %w", err)
	}

	// An update overwrites what another replica has added since the consumer was read, so it follows a read at once.
	asking, cancel := context.WithTimeout(ctx, questionTimeout)
	defer cancel()
	closed := info
	if info, err = untilKnown(asking, consumer.Info); err != nil {
		return nil, err
	}
	if !sameFilter(closed, info) { // that replica's change is not among filters
		return widenFilter(ctx, db, stream, consumer, wanted, log)
	}
	config, _ := widened(info.Config, wanted)
	if len(filters) > 0 { // without a history, nothing shows that the added subjects were never in the filter
		now := positionOf(info)
		filters = append(filters, inboxrow.Filter{Subjects: filterOf(config), First: now, Last: now})
		config.Metadata = withCopy(config.Metadata, inboxrow.History{Created: info.Created, Filters: filters})
	}
	if consumer, err = updateConsumer(asking, stream, config); err != nil {
		return nil, err
	}
	log.Info("added subjects to the JetStream consumer, from its present position on", "subjects", everything(filterOf(config)))
	return consumer, nil
}

// widened returns c with the wanted subjects added to its filter, and whether it has lacked any.
func widened(c jetstream.ConsumerConfig, wanted []string) (_ jetstream.ConsumerConfig, wider bool) {
	present := everything(filterOf(c))
	all := union(present, everything(wanted))
	return withFilter(c, all), !slices.Equal(all, present)
}

// closeFilter records in a consumer's history that its filter has lasted until now, which later shows whether the
// database has gone back to before the change. It returns all filters so far, also those that only the metadata has. It
// returns none if the consumer has no history, or this role may not use it.
func closeFilter(ctx context.Context, db DB, info *jetstream.ConsumerInfo) (filters []inboxrow.Filter, err error) {
	ctx, cancel := context.WithTimeout(ctx, questionTimeout)
	defer cancel()
	err = pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		h, err := lockHistory(ctx, tx, info)
		if err != nil || len(h.Filters) == 0 {
			return err
		}
		h.AddLastPosition(subjectsOf(info), positionOf(info))
		filters = h.WithCopy(info.Config.Metadata[inboxrow.CopyKey], subjectsOf(info), positionOf(info))
		_, err = tx.Exec(ctx, historyUpdate, inboxdb.Unprepared, info.Stream, info.Name, h.String())
		return err
	})
	return filters, err
}

// lockHistory locks and reads a consumer's history. That is empty without a row, or if the tables cannot have one.
func lockHistory(ctx context.Context, tx pgx.Tx, info *jetstream.ConsumerInfo) (h inboxrow.History, err error) {
	// A replica that freezes while it has locked the row must not keep others from starting.
	const probe = `SELECT (` + probeExtension + `) AND (` + probeHistory + `),
		set_config('idle_in_transaction_session_timeout', $1, true)`
	var tablesUpToDate bool
	idleLimit := strconv.FormatInt(questionTimeout.Milliseconds(), 10)
	err = tx.QueryRow(ctx, probe, inboxdb.Unprepared, idleLimit).Scan(&tablesUpToDate, nil)
	if err != nil || !tablesUpToDate {
		return h, err
	}
	h, err = scanHistory(tx.QueryRow(ctx, historySelect+` FOR UPDATE`, inboxdb.Unprepared, info.Stream, info.Name), info)
	if errors.Is(err, pgx.ErrNoRows) {
		return inboxrow.History{}, nil
	}
	return h, err
}

// withCopy returns metadata with a copy of a history, without its oldest filters if it is too long. If no part of the
// history will do, it returns metadata as it is.
func withCopy(metadata map[string]string, h inboxrow.History) map[string]string {
	// A message from before the copy's first filter counts as filtered unless it matches that filter. So the first filter
	// must cover those that were dropped, or it would excuse their lost events.
	var dropped []string
	for ; len(h.Filters) > 0; h.Filters = h.Filters[1:] {
		first := everything(h.Filters[0].Subjects)
		coversDropped := slices.Equal(union(first, dropped), first)
		if text := h.String(); coversDropped && len(text) <= mostCopyBytes {
			result := map[string]string{}
			maps.Copy(result, metadata)
			result[inboxrow.CopyKey] = text
			return result
		}
		dropped = union(dropped, first)
	}
	return metadata
}
