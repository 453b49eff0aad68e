package main

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"sync"
	"time"

	"golang.org/x/term"

	"github.com/relay/relay/internal/text/human"
)

// The styles of the story, as SGR codes for the terminal.
const (
	bold  = "1"
	faint = "2"
	red   = "31"
	green = "32"
)

const indent = "          " // as wide as the time in front of a line

// story prints what happens, line by line. On a terminal, a line below shows the progress.
// It is safe for concurrent use.
type story struct {
	w      io.Writer
	live   bool // w is a terminal, where a line can be overwritten
	colour bool
	start  time.Time

	mu       sync.Mutex
	progress bool // the last line shows progress: the next text replaces it
}

func newStory(w io.Writer) *story {
	s := &story{w: w, start: time.Now()}
	if f, ok := w.(*os.File); ok && term.IsTerminal(int(f.Fd())) && os.Getenv("TERM") != "dumb" {
		s.live = true
		s.colour = os.Getenv("NO_COLOR") == ""
	}
	return s
}

func (s *story) paint(code, text string) string {
	if !s.colour {
		return text
	}
	return "\x1b[" + code + "m" + text + "\x1b[0m"
}

// chapter begins a new part.
func (s *story) chapter(title string) { s.write("\n" + s.paint(bold, title) + "\n") }

// say prints what has just happened, after the time since the start.
func (s *story) say(format string, args ...any) {
	at := fmt.Sprintf("%6.1f s  ", s.seconds())
	s.write(s.paint(faint, at) + fmt.Sprintf(format, args...) + "\n")
}

// more adds a line to what say has printed.
func (s *story) more(format string, args ...any) {
	s.write(indent + fmt.Sprintf(format, args...) + "\n")
}

func (s *story) seconds() float64 { return time.Since(s.start).Seconds() }

// line prints a line without a time.
func (s *story) line(text string) { s.write(text + "\n") }

// answer prints the output of a relay command, without examples. The demo takes the next step itself.
func (s *story) answer(text string) {
	for line := range strings.Lines(text) {
		line, _, _ = strings.Cut(strings.TrimRight(line, "\n"), "; for example")
		if !strings.HasPrefix(strings.TrimSpace(line), "next:") {
			s.more("%s", line)
		}
	}
}

// now shows the current activity in a line that the next text replaces. Without a terminal it prints nothing.
func (s *story) now(text string) {
	if !s.live {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clear()
	if text != "" {
		_, _ = io.WriteString(s.w, s.paint(faint, indent+text))
		s.progress = true
	}
}

func (s *story) write(text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clear()
	_, _ = io.WriteString(s.w, text) // the demo continues when nobody reads its output any more
}

func (s *story) clear() {
	if s.progress {
		_, _ = io.WriteString(s.w, "\r\x1b[K")
		s.progress = false
	}
}

// logger prints the sandbox's log as a part of the story: a download of PostgreSQL takes a while.
func (s *story) logger() *slog.Logger { return slog.New(s) }

// Enabled makes the story a slog.Handler, together with Handle, WithAttrs and WithGroup.
func (s *story) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelInfo }

// Handle prints one record.
func (s *story) Handle(_ context.Context, r slog.Record) error {
	var b strings.Builder
	b.WriteString(r.Message)
	r.Attrs(func(a slog.Attr) bool {
		fmt.Fprintf(&b, ", %s %s", a.Key, a.Value)
		return true
	})
	s.say("%s", b.String())
	return nil
}

// WithAttrs changes nothing: the sandbox does not use it.
func (s *story) WithAttrs([]slog.Attr) slog.Handler { return s }

// WithGroup changes nothing: the sandbox does not use it.
func (s *story) WithGroup(string) slog.Handler { return s }

// count formats a number, for example 1 204 331.
func count(n int) string { return human.Count(uint64(max(n, 0))) }

// things formats a number with its noun, for example 1 event or 2 events.
func things(n int, noun string) string { return human.Plural(n, noun, noun+"s") }
