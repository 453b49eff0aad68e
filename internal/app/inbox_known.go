package app

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
)

// warnIfUnknown warns if the inbox's tables have no row of i.consumer, whose name is then probably misspelt. That is
// only advice, so a table that is locked or cannot be read neither delays the command for long nor fails it.
func (i consumerInbox) warnIfUnknown(ctx context.Context, conn *pgx.Conn) {
	var reason string
	options := pgx.TxOptions{BeginQuery: "BEGIN READ ONLY; SET LOCAL lock_timeout = '1s'"}
	err := pgx.BeginTxFunc(ctx, conn, options, func(tx pgx.Tx) (err error) {
		reason, err = i.whyUnknown(ctx, tx)
		return err
	})
	if err != nil || reason == "" {
		return
	}
	i.log.Warn("the consumer's name may be misspelt", "code", finding.SettingAmbiguous, "reason", reason,
		"consumer", i.consumer, "fix", "relay inbox dead"+i.flags())
}

// whyUnknown returns "" if one of the inbox's tables has a row of i.consumer. A retry needs only inbox_dead, so the
// other tables may be missing, or hidden from the role.
func (i consumerInbox) whyUnknown(ctx context.Context, tx pgx.Tx) (string, error) {
	// Each order keeps the look-up on the table's primary key.
	tables := []struct{ name, order string }{
		{"inbox_dead", "event_id"},
		{"inbox_consumers", "consumer"},
		{"inbox_horizons", "consumer"},
		{"inbox_discarded", "event_id"},
		{"inbox_held", "aggregate_id"},
		{"processed_events", "event_id"},
	}
	reason := "the database does not know this consumer"
	for _, table := range tables {
		var readable *bool // nil if the table is missing
		if err := tx.QueryRow(ctx, `SELECT has_table_privilege(to_regclass($1), 'SELECT')`, table.name).Scan(&readable); err != nil {
			return "", fmt.Errorf("inspect %s: %w", table.name, err)
		}
		usable := readable != nil && *readable
		if !usable && table.name == "inbox_dead" { // the command itself fails, and says why
			return "", nil
		}
		if readable != nil && !*readable {
			reason = "the tables that this role may read do not know this consumer"
		}
		if !usable {
			continue
		}
		var known bool
		query := `SELECT (SELECT consumer FROM ` + table.name + ` WHERE consumer = $1 ORDER BY ` + table.order + ` LIMIT 1) IS NOT NULL`
		if err := tx.QueryRow(ctx, query, i.consumer).Scan(&known); err != nil {
			return "", fmt.Errorf("read %s: %w", table.name, err)
		}
		if known {
			return "", nil
		}
	}
	return reason, nil
}
