package app

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/urfave/cli/v2"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/postgres/pgtext"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/quote"
)

// consumerInbox is the inbox of one consumer, in the consumer's own database.
type consumerInbox struct {
	common
	config   *servers.Config // of the consumer's database; nil: no address was given
	consumer string
	address  string // the flag that leads here, for a line to paste; "" if a variable did
}

func newInboxURL(help string) *setting {
	s := newSetting("inbox-url", "", help)
	s.secret = true
	s.syntax = literalSyntax
	return s
}

// readInbox parses --inbox-url, and returns the inbox in that database; its config is nil without a valid URL. If the
// URL came from the flag, the inbox keeps it for the commands that are printed, with a placeholder if it may hold a
// password.
func (a *app) readInbox(address *setting) consumerInbox {
	i := consumerInbox{}
	text := a.reader.text(address)
	if text == "" {
		return i
	}
	config, err := servers.ParseDatabase(text)
	if err != nil {
		a.reader.wrong(address, "", err.Error())
		return i
	}
	i.config = &servers.Config{Database: config, DatabaseURL: text, BeforeConnect: func(_ context.Context, c *pgx.ConnConfig) error {
		servers.KeepSearchPath(c) // the tables are where the search_path finds them
		return nil
	}}
	if len(address.given) > 0 {
		if holdsPassword(text) {
			text = "URL"
		}
		i.address = " --inbox-url " + quote.Shell(text)
	}
	return i
}

// under returns the inbox with the shared settings of the invocation.
func (i consumerInbox) under(c common) consumerInbox {
	i.common = c
	return i
}

// flags returns the flags that lead here, for a line to paste.
func (i consumerInbox) flags() string { return " --consumer " + quote.Shell(i.consumer) + i.address }

// retry returns the line that asks for a retry of an event.
func (i consumerInbox) retry(id string) string { return i.retryWith("--event " + quote.Shell(id)) }

func (i consumerInbox) retryWith(selection string) string {
	return "relay inbox retry" + i.flags() + " " + selection + "  # when the cause is fixed"
}

func (a *app) inboxCommand() *cli.Command {
	address := newInboxURL("`URL` of the consumer's database, with the dead-letter table inbox_dead")
	consumer := newSetting("consumer", "", "`name` of the consumer, as passed to inbox.Run; without it, inbox dead lists all consumers")
	consumer.syntax = textSyntax
	limit := newSetting("limit", "100", "maximum `number` of events to show for each consumer, oldest first")
	event := newSetting("event", "", "`id` of an event to retry; repeatable")
	event.repeat = true
	all := newSwitch("all", "retry all dead letters of the consumer")
	read := func(required ...*setting) consumerInbox {
		i := a.readInbox(address)
		i.consumer = a.reader.text(consumer)
		a.require(required...)
		return i
	}
	return a.family("inbox", "manage consumers' dead letters and lost events",
		a.command("dead", "list dead letters with their errors", groupOutput,
			[]*setting{address, consumer, limit},
			func(*common) work {
				i := read(address)
				most := a.reader.number(limit, 1, 1<<20)
				onTerminal := human.StyleOf(a.stdout, a.reader.env).Width > 0
				return func(ctx context.Context, c common) error { return a.inboxDead(ctx, i.under(c), most, onTerminal) }
			}),
		a.command("retry", "ask the running consumer to retry dead letters", groupOutput,
			[]*setting{address, consumer, event, all},
			func(*common) work {
				i := read(address, consumer)
				ids := a.reader.texts(event)
				every := a.reader.flag(all)
				if every == (len(ids) > 0) { // both, or neither
					a.reader.complain(complaint{text: "want either --event, once or several times, or --all"})
				}
				return func(ctx context.Context, c common) error { return a.inboxRetry(ctx, i.under(c), ids) }
			}),
		a.discardCommand(), a.redeliverCommand())
}

func (a *app) require(settings ...*setting) {
	for _, s := range settings {
		if a.reader.text(s) == "" {
			a.reader.wrong(s, "", "is missing")
		}
	}
}

// with runs do with a connection to the consumer's database.
func (i consumerInbox) with(ctx context.Context, do func(ctx context.Context, conn *pgx.Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
	defer cancel()
	return i.withoutTimeout(ctx, do)
}

// withoutTimeout runs do with a connection to the consumer's database, for work that grows with the table. Connecting
// has a timeout of its own.
func (i consumerInbox) withoutTimeout(ctx context.Context, do func(ctx context.Context, conn *pgx.Conn) error) error {
	where := i.config.Where()
	conn, err := i.config.Connect(ctx)
	if err != nil {
		return servers.Explain("cannot connect to the consumer's database at "+where, err)
	}
	stop := pgtext.KeepAlive(conn.PgConn()) // it is silent while the stream is read
	defer stop()
	defer conn.Close(context.WithoutCancel(ctx)) //nolint:errcheck // the work is done
	err = do(ctx, conn)
	if refused, ok := errors.AsType[*pgconn.PgError](err); ok && refused.Code == "42P01" { // undefined_table
		return &finding.Error{
			Err: err, Text: where + " has no table inbox_dead in its search_path",
			Fix: "give the database of the service that consumes, with --inbox-url",
		}
	}
	return err
}

// deadReport is a dead event. Its keys are stable.
type deadReport struct {
	Consumer       string    `json:"consumer"` // name of the consumer in the inbox's tables
	EventID        string    `json:"event_id"`
	Subject        string    `json:"subject"`
	AggregateID    *string   `json:"aggregate_id"`
	StreamSequence uint64    `json:"stream_sequence"`
	Reason         string    `json:"reason"` // the last error
	Attempts       int       `json:"attempts"`
	FailedAt       time.Time `json:"failed_at"`   // when it last failed
	RetryAsked     bool      `json:"retry_asked"` // a retry is requested and has not begun
	Held           *int64    `json:"held"`        // events of its aggregate in inbox_held; null if that table was not read
}

func deadReportOf(e inbox.DeadEvent) deadReport {
	return deadReport{
		e.Consumer, e.ID, e.Subject, human.OrNil(e.AggregateID), e.StreamSequence, e.Reason, e.Attempts, e.FailedAt.UTC(), e.Asked, nil,
	}
}

// inboxDead prints the dead letters of i.consumer, or of every consumer if that is "": no more than most for each, and
// then the command for a retry. It begins with a summary only on a terminal, because a script may read the list by its
// lines.
func (a *app) inboxDead(ctx context.Context, i consumerInbox, most int, onTerminal bool) error {
	var dead, others []inbox.DeadEvent // others has one of each consumer, if the named one has none
	var summaries []deadSummary
	var held []int64 // for each of dead; nil if inbox_held was not read
	err := i.with(ctx, func(ctx context.Context, conn *pgx.Conn) (err error) {
		if dead, err = listDead(ctx, conn, i.consumer, most+1); err != nil { // one more shows that the list is cut
			return err
		}
		if mayBeMisspelt := i.consumer != "" && len(dead) == 0; mayBeMisspelt && !i.json {
			if others, err = listDead(ctx, conn, "", 1); err != nil {
				return err
			}
		}
		if held, err = countHeld(ctx, conn, dead); err != nil {
			return err
		}
		if onTerminal && !i.json {
			summaries, err = summarizeDead(ctx, conn, i.consumer)
		}
		return err
	})
	if err != nil {
		return err
	}
	report := []deadReport{}
	text := &strings.Builder{}
	for _, s := range summaries {
		text.WriteString(s.text())
	}
	for n, e := range dead {
		// The list is sorted by consumer, so this finds the one extra dead letter that was read for a consumer.
		overLimit := n >= most && dead[n-most].Consumer == e.Consumer
		if overLimit {
			fmt.Fprintf(text, "there are more than %d: raise --limit to see them\n", most)
			continue
		}
		report = append(report, deadReportOf(e))
		firstOfConsumer := n == 0 || dead[n-1].Consumer != e.Consumer
		if i.consumer == "" && firstOfConsumer {
			fmt.Fprintf(text, "consumer %s:\n", human.Printable(e.Consumer))
		}
		var heldBehind int64
		if held != nil {
			heldBehind = held[n]
			report[len(report)-1].Held = &held[n]
		}
		text.WriteString(deadLetterText(e, heldBehind))
	}
	switch {
	case i.json:
		return human.PrintJSON(a.stdout, report)
	case len(dead) == 0:
		text.WriteString(noDeadText(i.consumer, others))
	case len(summaries) > 0 && summaries[0].Total > 1:
		i.consumer = summaries[0].Consumer
		fmt.Fprintf(text, "  next: %s\n", i.retryWith("--all"))
	default:
		i.consumer = dead[0].Consumer
		fmt.Fprintf(text, "  next: %s\n", i.retry(dead[0].ID))
	}
	return a.print(text.String())
}

// deadLetterText returns the two lines of a dead letter in the list. held is the number of events that wait behind it.
func deadLetterText(e inbox.DeadEvent, held int64) string {
	state := ""
	if e.Asked {
		state = ", a retry is asked for"
	}
	if held > 0 {
		state += ", " + human.Plural(int(held), "event is", "events are") + " held behind it"
	}
	return fmt.Sprintf("%s  %s  %s, %s ago%s\n    %s\n", human.Printable(e.ID), human.Printable(e.Subject),
		human.Plural(e.Attempts, "attempt", "attempts"), human.Span(time.Since(e.FailedAt)), state, firstLine(e.Reason))
}

// noDeadText says that a consumer has no dead letters, or that none has if consumer is "". In case the name is
// misspelt, it lists the consumers in others, which has one dead letter of each.
func noDeadText(consumer string, others []inbox.DeadEvent) string {
	if consumer == "" {
		return "no consumer has dead events\n"
	}
	text := fmt.Sprintf("consumer %s has no dead events\n", human.Printable(consumer))
	var names []string
	for _, e := range others {
		names = append(names, human.Printable(e.Consumer))
	}
	if names != nil {
		text += fmt.Sprintf("  consumers that have some: %s\n", strings.Join(names, ", "))
	}
	return text
}

// countHeld returns, for each dead letter, how many events of its aggregate wait behind it in inbox_held. It returns
// nil if there are no dead letters, if the table is missing, or if the role may not read it.
func countHeld(ctx context.Context, conn *pgx.Conn, dead []inbox.DeadEvent) (held []int64, err error) {
	var readable bool
	err = conn.QueryRow(ctx, `SELECT has_table_privilege(to_regclass('inbox_held'), 'SELECT') IS TRUE`).Scan(&readable)
	if err != nil || !readable || len(dead) == 0 {
		return nil, err
	}
	var consumers, aggregates []string
	for _, e := range dead {
		consumers = append(consumers, e.Consumer)
		aggregates = append(aggregates, e.AggregateID)
	}
	// inbox_held has only the first 200 characters of an aggregate's id.
	err = conn.QueryRow(ctx, `SELECT array_agg((SELECT count(*) FROM inbox_held WHERE consumer = d.name AND aggregate_id = left(d.aggregate, 200)) ORDER BY n)
		FROM unnest($1::text[], $2::text[]) WITH ORDINALITY d (name, aggregate, n)`, consumers, aggregates).Scan(&held)
	return held, err
}

// firstLine leaves out the stack of a handler that panicked.
func firstLine(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	return human.Printable(line)
}

// inboxRetry asks for a retry of some events, or without ids of all. There may be millions, so it writes the JSON
// document {"retry_asked": [...]} by hand, one id at a time, in the layout of human.PrintJSON.
func (a *app) inboxRetry(ctx context.Context, i consumerInbox, ids []string) error {
	out := bufio.NewWriter(a.stdout) // Flush returns the first error of a write
	asked := 0
	if i.json {
		_, _ = out.WriteString("{\n  \"retry_asked\": [")
	}
	var quoted bytes.Buffer
	each := func(id string) error {
		asked++
		if !i.json {
			return nil
		}
		quoted.Reset()
		if asked > 1 {
			quoted.WriteString(",")
		}
		quoted.WriteString("\n    ")
		if err := human.PrintJSON(&quoted, id); err != nil {
			return err
		}
		_, err := out.Write(bytes.TrimSuffix(quoted.Bytes(), []byte("\n")))
		return err
	}
	if err := i.askRetry(ctx, ids, each); err != nil {
		return err
	}
	if i.json {
		_, _ = out.WriteString("\n  ]\n}\n")
	} else {
		_, _ = fmt.Fprintf(out, "asked for a retry of %s: a service that serves retries begins within seconds\n"+
			"  next: relay inbox dead%s  # what failed again is still there\n", human.Plural(asked, "event", "events"), i.flags())
	}
	return out.Flush()
}

// askRetry marks the dead letters with these ids for a retry, or all if there are no ids, and calls each for every one.
func (i consumerInbox) askRetry(ctx context.Context, ids []string, each func(id string) error) error {
	if len(ids) == 0 {
		return i.withoutTimeout(ctx, func(ctx context.Context, conn *pgx.Conn) error {
			_, err := inbox.AskRetryAll(ctx, conn, i.consumer, each)
			return err
		})
	}
	return i.with(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		for _, id := range ids {
			if err := inbox.AskRetry(ctx, conn, i.consumer, id); errors.Is(err, inbox.ErrNotDead) {
				return &finding.Error{Err: err, Fix: "relay inbox dead" + i.flags()}
			} else if err != nil {
				return err
			}
			if err := each(id); err != nil {
				return err
			}
		}
		return nil
	})
}
