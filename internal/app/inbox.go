package app

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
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
	s.secrecy = addressValue
	s.syntax = literalSyntax
	return s
}

// readInbox parses --inbox-url, and returns the inbox in that database; its config is nil without a valid URL. If the
// URL came from the flag, the inbox keeps that flag for the commands that are printed.
func (a *app) readInbox(address *setting) consumerInbox {
	i := consumerInbox{}
	text := a.reader.text(address)
	if text == "" {
		return i
	}
	if n := len(address.given); n > 1 {
		a.reader.warn(address, "", fmt.Sprintf("given %d times, and only the last counts: run the command once for each database", n))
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
	i.address = servers.Arguments(a.reader.printable(address, "")...)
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
	return "relay inbox retry" + i.flags() + " " + selection + "  # when the cause is fixed; " + comesLate
}

// comesLate is the caveat of a retry and of a redelivery. Only Go's Hold keeps an aggregate's events behind a dead
// letter, and the tables do not show whether a service has that option.
const comesLate = "later events of the aggregate may have been handled already"

func (a *app) inboxCommand() *cli.Command {
	address := newInboxURL("`URL` of the consumer's database, with the dead-letter table inbox_dead")
	consumer := newSetting("consumer", "", "`name` of the consumer, as passed to inbox.Run; without it, inbox dead lists all consumers")
	consumer.syntax = textSyntax
	limit := newSetting("limit", "100", "maximum `number` of events to show for each consumer, oldest first")
	event := newSetting("event", "", "`id` of an event to retry; repeatable")
	event.repeat = true
	letter := newFilter("event", "`id` of one dead letter to show with its headers and payload")
	letter.reprint = toNoCommand
	all := newSwitch("all", "retry all dead letters of the consumer")
	read := func(required ...*setting) consumerInbox {
		i := a.readInbox(address)
		i.consumer = a.reader.text(consumer)
		a.require(required...)
		return i
	}
	return a.family("inbox", "manage consumers' dead letters and lost events",
		a.command("dead", "list dead letters with their errors", groupOutput,
			[]*setting{address, consumer, letter, limit},
			func(*common) work {
				i := read(address)
				most := a.reader.number(limit, 1, 1<<20)
				if id := a.reader.text(letter); id != "" {
					return func(ctx context.Context, c common) error { return a.inboxLetter(ctx, i.under(c), id) }
				}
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
		a.discardCommand(), a.redeliverCommand(), a.inboxWatchCommand())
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
	stop := pgtext.KeepAlive(conn.PgConn()) // the connection can be idle for long, while do reads the stream
	defer stop()
	defer conn.Close(context.WithoutCancel(ctx)) //nolint:errcheck // the work is done
	err = do(ctx, conn)
	if refused, ok := errors.AsType[*pgconn.PgError](err); ok && refused.Code == "42P01" { // undefined_table
		return &finding.Error{
			Err: err, Text: where + " has no table inbox_dead in its search_path",
			Fix: "give the database of the service that consumes, with --inbox-url\n" +
				"if the inbox's tables have a schema of their own, add options=-csearch_path%3DSCHEMA,public to that URL",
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

	Headers    map[string][]string `json:"headers,omitempty"`     // with --event of inbox dead
	Body       *string             `json:"body,omitempty"`        // with --event of inbox dead
	BodyBase64 []byte              `json:"body_base64,omitempty"` // instead, if the payload is no text
}

func deadReportOf(e inbox.DeadEvent) deadReport {
	return deadReport{
		Consumer: e.Consumer, EventID: e.ID, Subject: e.Subject, AggregateID: human.OrNil(e.AggregateID),
		StreamSequence: e.StreamSequence, Reason: e.Reason, Attempts: e.Attempts, FailedAt: e.FailedAt.UTC(), RetryAsked: e.Asked,
	}
}

// inboxDead prints the dead letters of i.consumer, or of every consumer if that is "": no more than most for each, and
// then the command for a retry. It begins with a summary only on a terminal, because a script may read the list by its
// lines.
func (a *app) inboxDead(ctx context.Context, i consumerInbox, most int, onTerminal bool) error {
	list := deadList{most: most}
	err := i.with(ctx, func(ctx context.Context, conn *pgx.Conn) error { return list.read(ctx, conn, i, onTerminal) })
	if err != nil {
		return err
	}
	if i.json {
		return human.PrintJSON(a.stdout, list.reports())
	}
	return a.print(list.text(i) + list.closingText(i))
}

// deadList is what inbox dead reads from the consumer's database.
type deadList struct {
	most      int               // dead letters to show for each consumer
	dead      []inbox.DeadEvent // sorted by consumer; up to most+1 of each, since one more shows that the list is cut
	held      []int64           // for each of dead, the events behind it; nil if inbox_held was not read
	others    []inbox.DeadEvent // one of each consumer, if the named one has none; not for JSON
	summaries []deadSummary     // only for text on a terminal
}

// read fills the list with the dead letters of i.consumer, or of every consumer if that is "".
func (l *deadList) read(ctx context.Context, conn *pgx.Conn, i consumerInbox, onTerminal bool) (err error) {
	if l.dead, err = listDead(ctx, conn, i.consumer, l.most+1); err != nil {
		return err
	}
	if mayBeMisspelt := i.consumer != "" && len(l.dead) == 0; mayBeMisspelt && !i.json {
		if l.others, err = listDead(ctx, conn, "", 1); err != nil {
			return err
		}
	}
	if l.held, err = countHeld(ctx, conn, l.dead); err != nil {
		return err
	}
	if onTerminal && !i.json {
		l.summaries, err = summarizeDead(ctx, conn, i.consumer)
	}
	return err
}

// overLimit reports whether l.dead[n] is the one extra dead letter that was read for its consumer.
func (l *deadList) overLimit(n int) bool {
	return n >= l.most && l.dead[n-l.most].Consumer == l.dead[n].Consumer
}

// reports returns the dead letters within the limit, for JSON.
func (l *deadList) reports() []deadReport {
	all := []deadReport{}
	for n, e := range l.dead {
		if l.overLimit(n) {
			continue
		}
		one := deadReportOf(e)
		if l.held != nil {
			one.Held = &l.held[n]
		}
		all = append(all, one)
	}
	return all
}

// text returns the summaries and the dead letters for people. Each consumer gets a heading, unless i names one.
func (l *deadList) text(i consumerInbox) string {
	b := &strings.Builder{}
	for _, s := range l.summaries {
		b.WriteString(s.text())
	}
	for n, e := range l.dead {
		if l.overLimit(n) {
			fmt.Fprintf(b, "there are more than %d: raise --limit to see them\n", l.most)
			continue
		}
		firstOfConsumer := n == 0 || l.dead[n-1].Consumer != e.Consumer
		if i.consumer == "" && firstOfConsumer {
			fmt.Fprintf(b, "consumer %s:\n", human.Printable(e.Consumer))
		}
		var heldBehind int64
		if l.held != nil {
			heldBehind = l.held[n]
		}
		b.WriteString(deadLetterText(e, heldBehind))
	}
	return b.String()
}

// closingText says that there are no dead letters, or gives the command for a retry: of all that the first consumer
// has if its summary shows several, and otherwise of the first one.
func (l *deadList) closingText(i consumerInbox) string {
	if len(l.dead) == 0 {
		return noDeadText(i.consumer, l.others)
	}
	if len(l.summaries) > 0 && l.summaries[0].Total > 1 {
		i.consumer = l.summaries[0].Consumer
		return "  next: " + i.retryWith("--all") + "\n"
	}
	i.consumer = l.dead[0].Consumer
	return "  next: " + i.retry(l.dead[0].ID) + "\n"
}

// deadLetterText returns the two lines of a dead letter in the list. held counts its aggregate's rows in inbox_held.
// Those wait for the dead letter only under Go's Hold, which the tables do not show.
func deadLetterText(e inbox.DeadEvent, held int64) string {
	state := ""
	if e.Asked {
		state = ", a retry is asked for"
	}
	if held > 0 {
		state += ", " + human.Plural(int(held), "event of its aggregate is", "events of its aggregate are") + " in inbox_held"
	}
	if e.AggregateID != "" { // it comes last, because a script may read the other fields by their places
		state += ", aggregate " + human.Printable(e.AggregateID)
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
	each := func(id string) error {
		asked++
		if !i.json {
			return nil
		}
		return writeListedID(out, id, asked == 1)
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

// writeListedID writes an id as an element of the JSON list of inbox retry, behind a comma unless it is the first.
func writeListedID(out io.Writer, id string, first bool) error {
	var element bytes.Buffer
	if !first {
		element.WriteString(",")
	}
	element.WriteString("\n    ")
	if err := human.PrintJSON(&element, id); err != nil {
		return err
	}
	_, err := out.Write(bytes.TrimSuffix(element.Bytes(), []byte("\n"))) // the next comma belongs on this line
	return err
}

// askRetry marks the dead letters with these ids for a retry, or all if there are no ids, and calls each for every one.
func (i consumerInbox) askRetry(ctx context.Context, ids []string, each func(id string) error) error {
	if len(ids) == 0 {
		return i.withoutTimeout(ctx, func(ctx context.Context, conn *pgx.Conn) error {
			i.warnIfUnknown(ctx, conn)
			_, err := inbox.AskRetryAll(ctx, conn, i.consumer, each)
			return err
		})
	}
	return i.with(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		i.warnIfUnknown(ctx, conn)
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
