package app

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/quote"
)

// showLetter returns the line that shows a dead letter's payload.
func (i consumerInbox) showLetter(id string) string {
	return "relay inbox dead" + i.flags() + " --event " + quote.Shell(id) + "  # shows its payload"
}

// inboxLetter prints an event's dead letter with its headers and payload: that of i.consumer, or of each consumer if
// that is "".
func (a *app) inboxLetter(ctx context.Context, i consumerInbox, id string) error {
	var list deadList
	err := i.with(ctx, func(ctx context.Context, conn *pgx.Conn) (err error) {
		if list.dead, err = findLetters(ctx, conn, i.consumer, id); err != nil {
			return err
		}
		list.held, err = countHeld(ctx, conn, list.dead)
		return err
	})
	if errors.Is(err, inbox.ErrNotDead) {
		const hint = "if you know only the aggregate, find its event's id in that list, and give that id to --event"
		return &finding.Error{Err: err, Fix: "relay inbox dead" + i.address + "\n" + hint}
	}
	if err != nil {
		return err
	}
	list.most = len(list.dead)
	reports := list.reports()
	if i.json {
		for n, e := range list.dead {
			reports[n].addContent(e)
		}
		return human.PrintJSON(a.stdout, reports)
	}
	for n, e := range list.dead {
		// Fitting the text to the terminal would change the blanks in a payload.
		if _, err := io.WriteString(a.stdout, letterText(e, human.ValueOr(reports[n].Held, 0))); err != nil {
			return err
		}
	}
	return a.print(list.closingText(i))
}

// findLetters returns the dead letters of an event, of all consumers if consumer is "". Without any, the error wraps
// inbox.ErrNotDead.
func findLetters(ctx context.Context, conn *pgx.Conn, consumer, id string) (letters []inbox.DeadEvent, err error) {
	names := []string{consumer}
	if consumer == "" {
		rows, _ := conn.Query(ctx, `SELECT consumer FROM inbox_dead WHERE event_id = $1 ORDER BY consumer`, id) // CollectRows returns its error
		if names, err = pgx.CollectRows(rows, pgx.RowTo[string]); err != nil {
			return nil, fmt.Errorf("read inbox_dead: %w", err)
		}
	}
	if len(names) == 0 {
		return nil, fmt.Errorf("look for event %q in inbox_dead: %w", id, inbox.ErrNotDead)
	}
	for _, name := range names {
		e, err := inbox.FindDead(ctx, conn, name, id)
		if err != nil {
			return nil, err
		}
		letters = append(letters, e)
	}
	return letters, nil
}

// addContent adds the event's headers and payload to its report.
func (r *deadReport) addContent(e inbox.DeadEvent) {
	r.Headers = e.Header
	if utf8.Valid(e.Data) {
		r.Body = new(string(e.Data))
	} else {
		r.BodyBase64 = e.Data
	}
}

// letterText returns a dead letter for people: its lines in the list, the rest of its error, its headers and its
// payload. The payload stays on one line, so that no part of it can pass for a line of relay's.
func letterText(e inbox.DeadEvent, held int64) string {
	var b strings.Builder
	indented := func(text string) { b.WriteString("    " + human.Printable(text) + "\n") }
	b.WriteString("consumer " + human.Printable(e.Consumer) + ":\n" + deadLetterText(e, held))
	for _, line := range strings.Split(e.Reason, "\n")[1:] {
		indented(strings.ReplaceAll(line, "\t", "  ")) // the stack of a panic has tabs
	}
	b.WriteString("  headers:\n")
	for _, name := range slices.Sorted(maps.Keys(e.Header)) {
		for _, value := range e.Header[name] {
			indented(name + ": " + value)
		}
	}
	if utf8.Valid(e.Data) {
		b.WriteString("  payload:\n")
		indented(string(e.Data))
	} else {
		b.WriteString("  payload, in base64 because it is no text:\n")
		indented(base64.StdEncoding.EncodeToString(e.Data))
	}
	return b.String()
}
