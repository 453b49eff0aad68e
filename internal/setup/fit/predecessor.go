package fit

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// Published is a message of another publisher, which may be the job that relay is to replace.
type Published struct {
	Sequence    uint64
	ID, Subject string
	Body        []byte
}

// ComparePredecessor warns of what relay would do differently from the job that has published the tables so far.
// messages are the stream's last ones, the newest first. A table that cannot be read gets no finding: [Examine] reports
// that.
func ComparePredecessor(ctx context.Context, conn *pgx.Conn, cfg slot.Config, state slot.State, messages []Published) (l finding.List) {
	for _, t := range existing(cfg, state) {
		if unreadable(t) == nil {
			l = slices.Concat(l, notDue(ctx, conn, t), otherBody(ctx, conn, t, cfg.Layout, messages))
		}
	}
	return l
}

// otherBody warns if another publisher, such as the job that relay replaces, sends another body for a row than relay
// would. messages are that publisher's, the newest first. Only the first whose row is found, and still has its payload,
// is compared.
func otherBody(ctx context.Context, conn *pgx.Conn, t *slot.Table, layout outbox.Layout, messages []Published) (l finding.List) {
	if slices.ContainsFunc(layout.Required(), func(name string) bool { return t.Column(name) == nil }) {
		return nil
	}
	for _, m := range messages {
		ev, err := eventOf(ctx, conn, t, layout, m.ID)
		switch {
		case timedOut(err): // the ids have no index, so each further message would take as long
			l.Unknown("body", "the body of message %d was not compared with its row in %s: %s", m.Sequence, t.Name, err)
			return l
		case err != nil || ev == nil || !isMessageOf(m, ev): // the id need not even be valid for the column's type
			continue
		case len(ev.Payload) == 0: // some jobs erase what they have published
			continue
		case !sameBody(ctx, conn, m.Body, ev.Payload):
			l.Add(finding.Warn, "body", finding.BodyDiffers,
				"let consumers accept both bodies, or store the whole body in a column and map it with --column payload=NAME",
				"message %d has the id of a row of %s, but another body than relay would send, which is column %s as it is",
				m.Sequence, t.Name, layout.Column(outbox.ColumnPayload))
		}
		return l
	}
	return nil
}

// isMessageOf rules out the message of another outbox, which can have the same numbers for ids.
func isMessageOf(m Published, ev *outbox.Event) bool {
	numeric := strings.Trim(ev.ID, "0123456789") == ""
	return !numeric || m.Subject == ev.Subject
}

// eventOf returns the event of the row with an id, or nil.
func eventOf(ctx context.Context, conn *pgx.Conn, t *slot.Table, l outbox.Layout, id string) (found *outbox.Event, err error) {
	query := fmt.Sprintf("SELECT * FROM %s WHERE %s = %s LIMIT 1", t.Name.SQL(), identifier(l.Column(outbox.ColumnID)), quote.SQL(id))
	table := rowset.Table{Config: slot.Config{Table: t.Name, Layout: l}, Catalog: t}
	err = brief(ctx, conn, func(tx pgx.Tx) error {
		return table.Decode(ctx, tx, query, func(ev *outbox.Event) { found = new(*ev) })
	})
	return found, err
}

func timedOut(err error) bool {
	const queryCanceled, lockNotAvailable = "57014", "55P03"
	e, is := errors.AsType[*pgconn.PgError](err)
	return is && (e.Code == queryCanceled || e.Code == lockNotAvailable)
}

// sameBody lets jsonb ignore the formatting of JSON, including that of numbers.
func sameBody(ctx context.Context, conn *pgx.Conn, a, b []byte) (same bool) {
	same = bytes.Equal(a, b)
	if same || !json.Valid(a) || !json.Valid(b) {
		return same
	}
	err := conn.QueryRow(ctx, "SELECT $1::text::jsonb = $2::text::jsonb", pgx.QueryExecModeExec, string(a), string(b)).Scan(&same)
	return same || err != nil // jsonb refuses some valid JSON, which is no evidence of a difference
}
