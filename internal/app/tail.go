package app

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/typed"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// tailLast is the number of messages that tail begins with by default.
const tailLast = 10

// tailPause is the pause before tail connects again.
const tailPause = time.Second

func (a *app) tailCommand() *cli.Command {
	since := newSetting("since", "",
		fmt.Sprintf("`duration or sequence` to start at, for example 10m or 1204331; the last %d messages by default", tailLast))
	until := newFilter("until", "`sequence` to end at; needs --since, and implies --no-follow")
	limit := newSetting("limit", "", "exit after this `number` of messages")
	noFollow := newSwitch("no-follow", "exit after the newest message")
	body := newSwitch("body", "show the payload, too")
	aggregate := newFilter("aggregate",
		fmt.Sprintf("show only the events of the aggregate with this `id`; searches the last %d hours without --since", searchHours))
	subjects := newFilter("subject-filter",
		"show only the events whose subject matches this `pattern`, for example 'outbox.order.*'; searches like --aggregate")
	groups := groupSlot | groupNATS | groupStream | groupSubject | groupOutput
	return a.command("tail", "follow the stream and print one event per line; read-only", groups,
		[]*setting{aggregate, subjects, since, until, limit, noFollow, body},
		func(*common) work {
			t := tail{out: a.stdout, limit: a.reader.number(limit, 1, 1<<40)}
			t.cfg = stream.FollowConfig{Last: tailLast, Once: a.reader.flag(noFollow), Bodies: a.reader.flag(body)}
			// With --limit N, tail begins with the newest N messages, but with at most tailLast unless --no-follow is
			// given. --since overrides both.
			if t.limit > 0 && (t.cfg.Once || t.limit < tailLast) {
				t.cfg.Last = uint64(t.limit)
			}
			a.readSince(since, &t.cfg)
			a.readUntil(until, &t)
			t.filter = tailFilter{aggregate: a.reader.text(aggregate), subjects: a.readSubjectFilter(subjects)}
			if t.filter.given() {
				a.beginSearch(&t)
			}
			a.warnOfPlainSubject()
			t.ownSlot = a.readGivenSlot()
			return func(ctx context.Context, c common) error {
				ctx, stop := a.untilSignal(ctx)
				defer stop()
				t.c = c
				t.cfg.Stream = c.Stream
				t.announce()
				if err := t.beginTable(human.StyleOf(a.stdout, a.reader.env).Width); err != nil {
					return err
				}
				return t.run(ctx)
			}
		})
}

// announce logs what tail reads. That goes to the log, because scripts take each line of the output for a message.
func (t *tail) announce() {
	switch {
	case t.search != nil && t.search.byDefault:
		t.c.log.Info("searching the last 24 hours", "stream", t.c.Stream)
	case !t.c.json:
		t.c.log.Info("reading", "stream", t.c.Stream)
	}
}

// readGivenSlot returns the slot that a flag or a variable names, and "" instead of the default.
func (a *app) readGivenSlot() string {
	if _, given := a.reader.raw(a.shared.slot); !given {
		return ""
	}
	return a.reader.text(a.shared.slot)
}

// beginTable chooses the columns for a terminal of this width, and writes their heading. Programs get neither: it does
// nothing for JSON, or for a width of 0, which means that there is no terminal.
func (t *tail) beginTable(width int) error {
	t.width = width
	if width <= 0 || t.c.json {
		return nil
	}
	heading := tailRow{"", "STORED AT", "SEQUENCE", "AGE", "SIZE", "POSITION", "EVENT", "AGGREGATE", "SUBJECT"}
	_, err := io.WriteString(t.out, heading.line(width))
	return err
}

// readSince sets in cfg where tail begins, if --since is given: at a stream sequence for a bare number, and at an age
// for a number with a unit. Either replaces cfg.Last, the start with the newest messages.
func (a *app) readSince(s *setting, cfg *stream.FollowConfig) {
	text := a.reader.text(s)
	if text == "" {
		return
	}
	cfg.Last = 0
	if n, err := typed.Int(text); err == nil && n > 0 {
		cfg.From = uint64(n)
		return
	}
	d, err := typed.Duration(text)
	if err != nil || d <= 0 {
		a.reader.wrong(s, text, "want a time with its unit, for example 10m, or a sequence of the stream from 1 on")
	}
	cfg.Since = time.Now().Add(-d)
}

// readUntil sets the last sequence that tail reads. Unlike --limit, that takes in no later message if some are gone.
func (a *app) readUntil(s *setting, t *tail) {
	text := a.reader.text(s)
	if text == "" {
		return
	}
	n, err := typed.Int(text)
	switch {
	case err != nil || n <= 0:
		a.reader.wrong(s, text, "want a sequence of the stream from 1 on")
	case t.cfg.Last != 0: // readSince clears it
		a.reader.wrong(s, text, "give --since, too")
	case uint64(n) < t.cfg.From:
		a.reader.wrong(s, text, "want a sequence that is not below --since")
	default:
		t.until = uint64(n)
		t.cfg.Once = true
	}
}

// tail prints a stream's messages.
type tail struct {
	c     common
	out   io.Writer
	cfg   stream.FollowConfig // show moves its start behind each message, so that a new connection continues there
	limit int                 // 0: none
	until uint64              // the last sequence to show; 0: none
	// ownSlot is the slot beside which the text calls the events of other relays foreign. It is empty unless the
	// operator has named one, because the default may well be the slot of another service.
	ownSlot string

	filter tailFilter
	search *tailSearch // nil without a filter, and once the search has ended

	width    int    // of the terminal; 0: none
	day      string // of the last message on the terminal
	seen     int    // messages so far, over all connections
	shown    int    // those of them that have passed the filter
	writeErr error  // nobody reads the output any more
}

var errTailEnough = errors.New("as many messages as were asked for")

// run prints the stream's messages until the limit or the end of ctx, which are no errors. After a failure it connects
// again and continues. It gives up if the first attempt has shown nothing, with --no-follow, if the output cannot be
// written, or if an attempt finds no stream.
func (t *tail) run(ctx context.Context) error {
	for first := true; ; first = false {
		from := t.cfg.From
		err := t.read(ctx)
		failedAtStart := first && t.seen == 0
		shownNothing := t.cfg.From == from // in this attempt; show moves From
		switch {
		case err == nil, errors.Is(err, errTailEnough), ctx.Err() != nil:
			return nil
		case failedAtStart, t.cfg.Once, t.writeErr != nil:
			return t.c.StreamError(err)
		case shownNothing && errors.Is(err, stream.ErrStreamMissing):
			return t.c.StreamError(err)
		}
		t.c.log.Info("the stream cannot be read, trying again", "reason", human.OneLine(err.Error()))
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(tailPause):
		}
	}
}

// read makes one attempt to print the messages: it finishes the search, if there is one, and then follows the stream.
func (t *tail) read(ctx context.Context) error {
	if t.search != nil {
		if err := t.searchStream(ctx); err != nil {
			return err
		}
		t.search = nil
		if t.cfg.Once {
			return nil
		}
	}
	return stream.Follow(ctx, t.c.NATS, t.cfg, t.show)
}

// continueAt sets t.cfg to start at a sequence.
func (t *tail) continueAt(sequence uint64) {
	t.cfg.From = sequence
	t.cfg.Since = time.Time{}
	t.cfg.Last = 0
}

// show prints a message that passes the filter. It sets t.cfg to start at the next message, so that a new connection
// continues there. It returns errTailEnough behind t.until, and once t.limit messages are shown.
func (t *tail) show(m stream.Message) error {
	if t.until != 0 && m.Sequence > t.until {
		return errTailEnough
	}
	t.continueAt(m.Sequence + 1)
	t.seen++
	if !t.filter.matches(&m) {
		return nil
	}
	t.writeErr = t.write(m)
	if t.writeErr != nil {
		return t.writeErr
	}
	t.shown++
	if t.shown == t.limit {
		return errTailEnough
	}
	return nil
}

// write prints a message as JSON or as a line for people, with its payload if that is asked for.
func (t *tail) write(m stream.Message) error {
	if t.c.json {
		e := tailEventOf(m, t.c.Slot.Slot)
		if t.cfg.Bodies && utf8.Valid(m.Payload) {
			e.Body = new(string(m.Payload))
		} else if t.cfg.Bodies {
			e.BodyBase64 = m.Payload
		}
		return t.writeJSON(e)
	}
	text := t.dayLine(m.StoredAt)
	text += tailRowOf(m, t.ownSlot).line(t.width)
	if t.cfg.Bodies {
		text += "  " + human.Printable(string(m.Payload)) + "\n"
	}
	_, err := io.WriteString(t.out, text)
	return err
}

// dayLine returns the line that a terminal gets above the first message of each day, and "" for other messages. A
// column for the day would leave a narrow terminal no room for the id and the aggregate.
func (t *tail) dayLine(stored time.Time) string {
	day := stored.Local().Format(time.DateOnly)
	if t.width == 0 || day == t.day {
		return ""
	}
	t.day = day
	return day + "\n"
}

// writeJSON prints an event on one line. On a terminal it also escapes the controls that JSON allows.
func (t *tail) writeJSON(e tailEvent) error {
	line, err := json.Marshal(e)
	if err != nil {
		return err
	}
	if t.width > 0 {
		line = human.EscapeControls(string(line))
	}
	_, err = t.out.Write(append(line, '\n'))
	return err
}

// tailRowOf returns the columns of tail's line for a message, with "-" for an age, a position or an id that it lacks. A
// message is marked as foreign if no relay wrote it, or if slot is not empty and the relay of another slot did.
func tailRowOf(m stream.Message, slot string) tailRow {
	stored := m.StoredAt.Local()
	r := tailRow{
		day: stored.Format("01-02"), at: stored.Format("15:04:05.000"), sequence: strconv.FormatUint(m.Sequence, 10), age: "-",
		size: human.Size(int64(m.PayloadBytes)), position: "-", event: human.Printable(m.EventID), subject: human.Printable(m.Subject),
		aggregate: cmp.Or(human.Printable(m.AggregateID), "-"),
	}
	if !m.CommittedAt.IsZero() {
		r.age = human.ShortSpan(m.StoredAt.Sub(m.CommittedAt).Seconds())
	}
	if m.EventID == "" {
		r.event = "-"
	}
	switch {
	case !m.FromRelay():
		r.subject += "  (foreign: no relay wrote it)"
	case slot != "" && !m.Of(slot):
		r.subject += "  (foreign: of slot " + m.Origin.String() + ")"
	}
	if m.FromRelay() {
		r.position = m.Position.String()
	}
	return r
}

// tailEvent is one line of tail --json. Its keys are stable; unknown is null.
type tailEvent struct {
	Sequence    uint64     `json:"sequence"`  // in the stream
	StoredAt    time.Time  `json:"stored_at"` // by the NATS server's clock
	Subject     string     `json:"subject"`
	ID          *string    `json:"id"`           // the header Nats-Msg-Id
	Position    *string    `json:"position"`     // as in the header Relay-Position
	CommittedAt *time.Time `json:"committed_at"` // by PostgreSQL's clock
	AgeSeconds  *float64   `json:"age_seconds"`  // from the commit to being stored, by two clocks; never below 0
	AggregateID *string    `json:"aggregate_id"`
	Bytes       int        `json:"bytes"`   // of the payload
	Foreign     bool       `json:"foreign"` // not written by a relay of this slot

	Body       *string `json:"body,omitempty"`        // with --body
	BodyBase64 []byte  `json:"body_base64,omitempty"` // instead, if the payload is no text
}

// tailEventOf returns a message as tail --json and trace --json print it, without the body.
func tailEventOf(m stream.Message, slot string) tailEvent {
	e := tailEvent{
		Sequence: m.Sequence, StoredAt: m.StoredAt.UTC(), Subject: m.Subject,
		ID: human.OrNil(m.EventID), AggregateID: human.OrNil(m.AggregateID),
		Bytes: m.PayloadBytes, Foreign: !m.Of(slot),
	}
	if m.FromRelay() {
		e.Position = new(outbox.FormatPosition(m.Origin, m.Position))
	}
	if !m.CommittedAt.IsZero() {
		at := m.CommittedAt.UTC()
		e.CommittedAt = &at
		e.AgeSeconds = new(max(0, m.StoredAt.Sub(at)).Seconds()) // the two servers' clocks can differ
	}
	return e
}
