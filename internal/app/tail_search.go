package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/wildcard"
	"github.com/relay/relay/stream"
)

// searchHours is how far back tail searches without --since.
const searchHours = 24

// tailFilter selects the messages that tail shows. An empty field selects all.
type tailFilter struct{ aggregate, subjects string }

func (f tailFilter) given() bool { return f != tailFilter{} }

func (f tailFilter) matches(m *stream.Message) bool {
	if f.aggregate != "" && m.AggregateID != f.aggregate {
		return false
	}
	return f.subjects == "" || stream.Covered([]string{f.subjects}, m.Subject)
}

// misses reports whether the filter matches no subject that the stream takes now.
func (f tailFilter) misses(s stream.State) bool {
	storesOthers := s.Mirror || s.Sources || s.SubjectTransform // than those in s.Subjects
	if f.subjects == "" || storesOthers {
		return false
	}
	return !slices.ContainsFunc(s.Subjects, func(taken string) bool { return wildcard.Overlap(taken, f.subjects) })
}

// newFilter returns a setting that narrows one answer, and is taken exactly as given. It has no variable, which would
// hide events from every later call.
func newFilter(name, help string) *setting {
	s := newSetting(name, "", help)
	s.env = nil
	s.syntax = textSyntax
	return s
}

// readSubjectFilter reads a subject that may have wildcards.
func (a *app) readSubjectFilter(s *setting) string {
	text := a.reader.text(s)
	if text == "" {
		return ""
	}
	const longest = 1024 // as for the subject of an event
	words := strings.Split(text, ".")
	hasPartialWildcard := func(word string) bool { return len(word) > 1 && strings.ContainsAny(word, "*>") }
	switch {
	case len(text) > longest, !utf8.ValidString(text):
		a.reader.wrong(s, text, fmt.Sprintf("want a text of at most %d bytes", longest))
	case slices.Contains(words, ""), strings.ContainsAny(text, " \t\r\n\f"), strings.ContainsFunc(text, unicode.IsControl):
		a.reader.wrong(s, text, "want words with a dot between them, for example 'outbox.order.*'")
	case slices.Contains(words[:len(words)-1], ">"):
		a.reader.wrong(s, text, "only the last word may be >")
	case slices.ContainsFunc(words, hasPartialWildcard):
		a.reader.warn(s, text, "* and > are wildcards only as a whole word between dots")
	}
	return text
}

// warnOfPlainSubject warns of a --subject without columns, which looks like a filter. A variable is the service's
// set-up, and nobody's attempt to filter.
func (a *app) warnOfPlainSubject() {
	s := a.shared.subject
	for _, text := range s.effectiveFlags() {
		if !strings.Contains(text, "{") {
			a.reader.warn(s, text, "this is the template of the set-up, and no filter: to filter, use --subject-filter")
		}
	}
}

// searchStart returns cfg with the start of a search: that of --since, or else searchHours before now.
func searchStart(cfg stream.FollowConfig, now time.Time) stream.FollowConfig {
	cfg.Last = 0
	if cfg.From == 0 && cfg.Since.IsZero() {
		cfg.Since = now.Add(-searchHours * time.Hour)
	}
	return cfg
}

// tailSearch is tail's pass through the messages that are there when it starts with a filter.
type tailSearch struct {
	byDefault bool // no --since was given
	whole     bool // it begins at the stream's first message
	notes     io.Writer
	style     human.OutputStyle // of notes
	progress  func(doing string, done, of uint64)
	percent   uint64 // the last that was shown
	onScreen  bool   // the line with the progress is there
}

// beginSearch makes t search the stream before it follows it.
func (a *app) beginSearch(t *tail) {
	t.search = &tailSearch{
		byDefault: t.cfg.From == 0 && t.cfg.Since.IsZero(), whole: t.cfg.From == 1,
		notes: a.stderr, style: human.StyleOf(a.stderr, a.reader.env), progress: a.progress(),
	}
	t.cfg = searchStart(t.cfg, time.Now())
}

// advance shows the progress whenever it has grown by a percent.
func (s *tailSearch) advance(done, of uint64) {
	percent := 100 * done / of
	if percent == s.percent {
		return
	}
	s.percent = percent
	s.onScreen = true
	s.progress("searching", done, of)
}

// clear removes the line with the progress, so that another can take its place.
func (s *tailSearch) clear() {
	if s.onScreen {
		clearProgress(s.progress)
	}
	s.onScreen = false
}

// searchStream shows the matches among the messages that the stream has now, or says that there is none. It sets t.cfg
// to start behind those messages.
func (t *tail) searchStream(ctx context.Context) error {
	defer t.search.clear()
	conn := t.c.NATS
	if resolved, err := conn.Resolve(); err == nil { // DialAPI reports the error
		conn = resolved
	}
	nc, err := stream.DialAPI(ctx, conn)
	if err != nil {
		return err
	}
	defer nc.Close()
	// The server gets no filter. It would look for the next match under a lock that each write needs, and so stop
	// delivery for as long as that takes.
	r := &stream.Reader{Conn: nc, Domain: conn.JSDomain, Subjects: ">"}
	if r.Stream, err = stream.Inspect(ctx, nc, r.Domain, t.cfg.Stream); err != nil {
		return err
	}
	from := max(t.cfg.From, r.Stream.FirstSeq, 1)
	if t.cfg.From == 0 {
		if from, err = r.Since(ctx, t.cfg.Since); err != nil {
			return err
		}
	}
	last := min(r.Stream.LastSeq, cmp.Or(t.until, r.Stream.LastSeq))
	var showErr error
	err = r.Scan(ctx, from, last, func(m stream.Message) bool {
		t.search.advance(m.Sequence-from, last-from+1)
		showErr = t.showScanned(ctx, r, m)
		return showErr == nil
	})
	if showErr != nil || err != nil {
		return cmp.Or(showErr, err)
	}
	t.continueAt(max(from, last+1))
	if t.shown == 0 {
		t.reportNoMatch(r.Stream)
	}
	return nil
}

// showScanned is show for a message of which a scan may have read only the headers. A payload takes a request of its
// own, so only those of matches are read.
func (t *tail) showScanned(ctx context.Context, r *stream.Reader, m stream.Message) error {
	if !t.filter.matches(&m) {
		return t.show(m)
	}
	t.search.clear()
	if !t.cfg.Bodies {
		return t.show(m)
	}
	whole, err := r.At(ctx, m.Sequence)
	if errors.Is(err, stream.ErrNoMessage) { // it has left the stream since the scan read it
		return nil
	}
	if err != nil {
		return err
	}
	return t.show(whole)
}

// reportNoMatch says that the search has found nothing, names the stream's subjects if the filter misses them all, and
// says how to search the whole stream, whose older messages can have other subjects. All that goes to stderr, because
// scripts take each line of the output for a message.
func (t *tail) reportNoMatch(s stream.State) {
	t.search.clear()
	text := "no event in stream " + t.c.Stream + " matches"
	if !t.search.whole {
		text += " in the part that was searched"
	}
	if t.filter.misses(s) {
		text += ": the stream now takes only the subjects " + human.Printable(strings.Join(s.Subjects, ", "))
	}
	text += "\n"
	if !t.search.whole {
		// A printed command would have a placeholder for a filter that looks like a password, and would find nothing.
		text += "  to search the whole stream, run the same command with --since 1\n"
	}
	_, _ = io.WriteString(t.search.notes, t.search.style.Flow(text)) // like the log, it has nowhere to report a failure
}
