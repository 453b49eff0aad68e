package workflow

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/outbox"
)

// explainUnfitTable adds a fix to the error about a table that relay can neither use nor create.
func explainUnfitTable(ctx context.Context, conn *pgx.Conn, table outbox.Table, o outbox.CheckOptions, unfit error) error {
	var exists bool
	err := conn.QueryRow(ctx, "SELECT to_regclass($1::text) IS NOT NULL", pgx.QueryExecModeExec, table.SQL()).Scan(&exists)
	if err != nil {
		return errors.Join(unfit, err)
	}
	return &finding.Error{Err: unfit, Fix: unfitTableFix(table, o, exists)}
}

// unfitTableFix returns that fix. It names relay outbox ddl only if the table that this command prints suits the layout.
func unfitTableFix(table outbox.Table, o outbox.CheckOptions, exists bool) string {
	const rename = "choose another name with --table, or "
	switch printable := ddlSuits(o.Layout); {
	case exists && printable:
		return rename + "compare its columns with those of a new outbox:\n" + ddlCommand(table, o)
	case exists:
		return rename + "give the table the columns that it lacks"
	case printable:
		return rename + "create the table yourself; this prints the SQL, with the subject's columns:\n" + ddlCommand(table, o)
	}
	return rename + "create the table yourself, with the columns that --layout, --column, --header and --subject name"
}

// ddlSuits reports whether a layout works on the table of relay outbox ddl, which knows only the subject: the layout
// renames no column, and its headers need no further one.
func ddlSuits(l outbox.Layout) bool {
	if slices.ContainsFunc(outbox.Parts(), func(part string) bool { return l.Column(part) != part }) {
		return false
	}
	printed := slices.Concat(outbox.Parts(), outbox.Layout{Subject: l.Subject}.Required())
	return !slices.ContainsFunc(l.Required(), func(name string) bool { return !slices.Contains(printed, name) })
}

// ddlCommand returns the command that prints the table. It reads no stored set-up and asks no server, so it gets the
// table, the subject and the limit as flags.
func ddlCommand(table outbox.Table, o outbox.CheckOptions) string {
	flags := []human.Flag{
		{Name: "table", Value: table.String()},
		{Name: "subject", Value: cmp.Or(o.Layout.Subject.String(), outbox.DefaultTemplate)},
	}
	if o.MessageBytes > 0 {
		flags = append(flags, human.Flag{Name: "message-bytes", Value: strconv.Itoa(o.MessageBytes)})
	}
	return "relay outbox ddl" + human.Arguments(flags...)
}
