package workflow

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/postgres/pgtext"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// checkRepair refuses a repair with other settings than the slot's, unless --change-setup is given, because its
// messages cannot be taken back. The settings must not contradict the stored set-up. Where no complete set-up is
// stored, they must also reproduce the stream's newest message from its row.
func (p Pipeline) checkRepair(ctx context.Context) error {
	if p.ChangeSetup {
		return nil
	}
	if err := p.CheckSetup(ctx); err != nil || p.Stored.Complete {
		return err
	}
	newest, err := p.newest(ctx)
	if err != nil || newest == nil {
		return err
	}
	var difference string
	err = p.WithPostgres(ctx, func(ctx context.Context, conn *pgx.Conn) (err error) {
		difference, err = p.reproduce(ctx, conn, newest)
		return err
	})
	const insufficientPrivilege = "42501"
	if denied, is := errors.AsType[*pgconn.PgError](err); is && denied.Code == insufficientPrivilege {
		return nil // then the repair cannot read rows either, and names the privilege
	}
	if err != nil {
		return servers.Explain("cannot compare the newest message with its row", err)
	}
	if difference == "" {
		return nil
	}
	return conflict("give the --layout, --column, --header and --subject that relay runs with; if these are right, add --change-setup",
		"these settings do not reproduce message %d of stream %s (event %q): %s", newest.Sequence, p.Stream, newest.EventID, difference)
}

// newest returns the stream's newest message, if this slot has sent it and the stream does not transform subjects, and
// else nil.
func (p Pipeline) newest(ctx context.Context) (newest *stream.Message, err error) {
	ctx, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
	defer cancel()
	err = p.WithNATS(ctx, func(ctx context.Context, nc *nats.Conn) error {
		s, m, err := stream.InspectNewest(ctx, nc, p.NATS.JSDomain, p.Stream)
		if m != nil && m.Of(p.Slot.Slot) && !s.SubjectTransform {
			newest = m
		}
		if errors.Is(err, stream.ErrStreamMissing) {
			return nil // a missing stream has no message, and is reported by whoever needs it
		}
		return err
	})
	return newest, err
}

// reproduce makes the event of a stored message's row with the present settings, and returns how the message differs
// from it; "" if it does not. If the row is gone, only the prefix of the subject is compared.
//
// The settings may name the wrong id column, so it also tries rows that have the message's id in another column. One
// row that gives the same message is enough.
func (p Pipeline) reproduce(ctx context.Context, conn *pgx.Conn, m *stream.Message) (difference string, err error) {
	if err := slot.Unlimited(ctx, conn.PgConn()); err != nil {
		return "", err
	}
	catalog, err := slot.Inspect(ctx, conn, p.Slot)
	if err != nil {
		return "", err
	}
	if !strings.HasPrefix(m.Subject, p.Subject.Prefix()) {
		difference = fmt.Sprintf("its subject %q does not match %q", m.Subject, p.Subject)
	}
	for _, table := range catalog.Tables {
		events, err := p.candidates(ctx, conn, table, m.EventID)
		if err != nil {
			return "", err
		}
		for _, ev := range events {
			if ev.ID != m.EventID && !bytes.Equal(ev.Payload, m.Payload) {
				continue // another event, which only mentions this id in one of its columns
			}
			found := differ(&ev, m)
			if found == "" {
				return "", nil
			}
			difference = cmp.Or(difference, found)
		}
	}
	return difference, nil
}

// differ describes the first difference between a row's event and a stored message, or returns "". It leaves the
// payload out, because applications erase it in rows that are delivered.
func differ(ev *outbox.Event, m *stream.Message) string {
	var names []string
	for _, h := range ev.Headers {
		names = append(names, h.Name)
	}
	for _, part := range []struct{ name, stored, made string }{
		{"id", m.EventID, ev.ID},
		{"subject", m.Subject, ev.Subject},
		{"aggregate id", m.AggregateID, strings.TrimSpace(ev.AggregateID)},
		{"sequence", m.Header.Get(outbox.HeaderSequence), ev.Sequence},
		{"headers", userHeaders(slices.Collect(maps.Keys(m.Header))), userHeaders(names)},
	} {
		if part.stored != part.made {
			return fmt.Sprintf("they give %s %q instead of %q", part.name, part.made, part.stored)
		}
	}
	return ""
}

// userHeaders returns the names that are neither NATS's nor relay's, as one sorted text for a comparison.
func userHeaders(names []string) string {
	names = slices.DeleteFunc(names, func(name string) bool { return strings.HasPrefix(name, "Nats-") || strings.HasPrefix(name, "Relay-") })
	for i, name := range names {
		switch {
		case name == "status": // the publisher's spelling if the payload is empty, and the row's payload may be erased by now
			names[i] = "Status"
		case strings.EqualFold(name, "traceparent"): // NATS 2.11 and 2.12 store this name in lower case
			names[i] = "traceparent"
		}
	}
	slices.Sort(names)
	return strings.Join(slices.Compact(names), ", ")
}

// candidates returns the events of a few rows that have the id in the id column, or in an unmapped column, which may be
// the real id column. The rows that have it in the id column come first.
func (p Pipeline) candidates(ctx context.Context, conn *pgx.Conn, table slot.Table, id string) (events []outbox.Event, err error) {
	layout := p.Slot.Layout
	if slices.ContainsFunc(layout.Required(), func(name string) bool { return table.Column(name) == nil }) {
		return nil, nil // the repair refuses such a table
	}
	own := pgx.Identifier{layout.Column(outbox.ColumnID)}.Sanitize() + "::text"
	keys := []string{own}
	for _, c := range table.Columns {
		if !slices.Contains(layout.Required(), c.Name) && !slices.Contains(layout.Optional(), c.Name) {
			keys = append(keys, pgx.Identifier{c.Name}.Sanitize()+"::text")
		}
	}
	query := fmt.Sprintf("SELECT * FROM %s WHERE %s IN (%s) ORDER BY (%s = %[2]s) IS NOT TRUE LIMIT 4",
		table.Name.SQL(), quote.SQL(id), strings.Join(keys, ", "), own)
	t := rowset.Table{Config: slot.Config{Table: table.Name, Layout: layout}, Catalog: &table}
	err = pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{BeginQuery: "BEGIN READ ONLY;" + pgtext.SetLocal()}, func(tx pgx.Tx) error {
		return t.Decode(ctx, tx, query, func(ev *outbox.Event) { events = append(events, *ev) })
	})
	return events, err
}
