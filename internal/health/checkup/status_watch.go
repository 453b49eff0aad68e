package checkup

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"golang.org/x/term"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/health/monitor"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// MinWatchInterval is the shortest interval of status --watch.
const MinWatchInterval = 200 * time.Millisecond

// watchLook is one look of status --watch. Unknown is nil.
type watchLook struct {
	monitor.WALLook
	stream *uint64 // its last sequence
	lag    *float64
	bytes  *int64
}

// statusWatch is a running status --watch with its earlier looks, oldest first.
type statusWatch struct {
	q     StatusQuery
	out   io.Writer
	every time.Duration
	looks []watchLook
}

// maxLooks is enough for a wide terminal.
const maxLooks = 300

// Watch runs status --watch: it repeats the status at an interval until ctx ends. It draws a live view on a terminal,
// and otherwise, or for JSON, writes one line each time.
func (q StatusQuery) Watch(ctx context.Context, out io.Writer, env map[string]string, every time.Duration) error {
	w := &statusWatch{q: q, out: out, every: every}
	w.q.rates = w.rates // each status takes its rates of WAL from the earlier ones
	w.q.searches = &stream.Searches{}
	file, is := out.(*os.File)
	if !is || q.JSON || !term.IsTerminal(int(file.Fd())) {
		return w.run(ctx, w.writeLine)
	}
	style := human.StyleOf(out, env)
	screen := &human.Screen{Out: out, Size: func() (int, int, error) { return term.GetSize(int(file.Fd())) }}
	if err := screen.Open(); err != nil {
		return err
	}
	defer screen.Close()
	return w.run(ctx, func(r *StatusReport, s *slot.State) error {
		var b bytes.Buffer
		var height int
		style.Width, height = screen.Dimensions()
		if err := w.draw(&b, r, s, style); err != nil {
			return err
		}
		return screen.Show(b.String(), style.Width, height)
	})
}

// run looks and shows until ctx ends, which is no error.
func (w *statusWatch) run(ctx context.Context, show func(*StatusReport, *slot.State) error) error {
	ticker := time.NewTicker(w.every)
	defer ticker.Stop()
	for {
		report, state, _ := w.q.Look(ctx) // what could not be asked is in the report
		if ctx.Err() != nil {
			return nil
		}
		w.remember(report, state)
		if err := show(report, state); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		w.q.completeSetup(ctx)
	}
}

// completeSetup replaces the default names by the stored ones, once PostgreSQL is back after an outage at the start.
func (q *StatusQuery) completeSetup(ctx context.Context) {
	if q.ReadSetup == nil {
		return
	}
	config, leader, err := q.ReadSetup(ctx)
	if err != nil { // the look reports the outage
		return
	}
	q.Config = config
	q.Leader = leader
	q.Guessed = Guessed{}
	q.ReadSetup = nil
}

// remember adds a look for the rates and the charts, and drops the oldest beyond maxLooks. s is nil if PostgreSQL could
// not be asked.
func (w *statusWatch) remember(r *StatusReport, s *slot.State) {
	look := watchLook{WALLook: monitor.WALLook{At: time.Now()}, lag: r.Lag.Seconds, bytes: r.Lag.Bytes}
	if s != nil {
		look.WALLook = monitor.LookAt(s)
	}
	if r.Stream != nil {
		look.stream = &r.Stream.LastSequence
	}
	if len(w.looks) == maxLooks {
		w.looks = append(w.looks[:0], w.looks[1:]...)
	}
	w.looks = append(w.looks, look)
}

// rates returns the rates between an earlier look and this one.
func (w *statusWatch) rates(s slot.State) monitor.WALRates {
	looks := make([]monitor.WALLook, 0, len(w.looks)+1)
	for _, l := range w.looks {
		looks = append(looks, l.WALLook)
	}
	return monitor.RatesOf(append(looks, monitor.LookAt(&s)))
}

// storedRates returns the messages stored a second between each two consecutive looks, oldest first. It takes them from
// the stream's last sequence, so a rate is nil if either look lacks that sequence, or if it has gone back.
func (w *statusWatch) storedRates() []*float64 {
	var all []*float64
	for i := 1; i < len(w.looks); i++ {
		before := w.looks[i-1]
		now := w.looks[i]
		var rate *float64
		elapsed := now.At.Sub(before.At).Seconds()
		bothKnown := before.stream != nil && now.stream != nil
		if bothKnown && *now.stream >= *before.stream && elapsed > 0 {
			rate = new(float64(*now.stream-*before.stream) / elapsed)
		}
		all = append(all, rate)
	}
	return all
}

// lags returns the lag at each look, and the function that formats such a value. The unit is seconds if any look knew
// them, and otherwise bytes of WAL.
func (w *statusWatch) lags() (values []*float64, write func(float64) string) {
	var inSeconds, inBytes []*float64
	secondsKnown := false
	for _, l := range w.looks {
		secondsKnown = secondsKnown || l.lag != nil
		inSeconds = append(inSeconds, l.lag)
		var size *float64
		if l.bytes != nil {
			size = new(float64(*l.bytes))
		}
		inBytes = append(inBytes, size)
	}
	if secondsKnown {
		return inSeconds, human.ShortSpan
	}
	return inBytes, func(n float64) string { return human.Size(int64(n)) }
}

// draw writes one screen: the status, and charts of rate and lag.
func (w *statusWatch) draw(b *bytes.Buffer, r *StatusReport, s *slot.State, p human.OutputStyle) error {
	if err := PrintStatus(b, p, w.q.Config, r, s); err != nil {
		return err
	}
	b.WriteByte('\n')
	lags, writeLag := w.lags()
	drawSeries(b, "stored/s", w.storedRates(), human.PerSecond, p.Width)
	drawSeries(b, "lag", lags, writeLag, p.Width)
	fmt.Fprintf(b, "\n  %s, every %s; Ctrl-C ends\n", time.Now().Format("15:04:05"), w.every)
	return nil
}

// drawSeries writes the newest values as bars, and the last and the largest one as numbers.
func drawSeries(b *bytes.Buffer, name string, values []*float64, write func(float64) string, width int) {
	const besides = 40 // columns of the line that are not bars
	bars := max(10, width-besides)
	if len(values) > bars {
		values = values[len(values)-bars:]
	}
	last := human.Unknown
	most := 0.0
	for _, v := range values {
		last = human.Unknown
		if v != nil {
			last = write(*v)
			most = max(most, *v)
		}
	}
	fmt.Fprintf(b, "  %-12s %-10s %s  most %s\n", name, last, sparkline(values, most), write(most))
}

// sparkline draws values as bars of eight heights, scaled to most. A dot stands for zero, and a blank for nil.
func sparkline(values []*float64, most float64) string {
	bars := []rune("▁▂▃▄▅▆▇█")
	b := &strings.Builder{}
	for _, v := range values {
		switch {
		case v == nil:
			b.WriteRune(' ')
		case *v <= 0 || most <= 0:
			b.WriteRune('·')
		default:
			height := int(*v / most * float64(len(bars)))
			b.WriteRune(bars[min(height, len(bars)-1)]) // the largest value would be one past the highest bar
		}
	}
	return b.String()
}

// writeLine writes a look as one line, for a file or a pipe.
func (w *statusWatch) writeLine(r *StatusReport, _ *slot.State) error {
	if w.q.JSON {
		encoder := json.NewEncoder(w.out)
		encoder.SetEscapeHTML(false)
		return encoder.Encode(r)
	}
	rate := human.Unknown
	if all := w.storedRates(); len(all) > 0 && all[len(all)-1] != nil {
		rate = human.PerSecond(*all[len(all)-1])
	}
	held := human.Unknown
	why := ""
	if r.Slot != nil && r.Slot.RetainedBytes != nil {
		held = human.Size(*r.Slot.RetainedBytes)
	}
	for _, f := range r.Reasons.From(finding.Warn) {
		why += "  " + string(f.Code)
	}
	_, err := fmt.Fprintf(w.out, "%s  %-6s  pending %s, lag %s, stored/s %s, WAL held %s%s\n",
		time.Now().Format(time.RFC3339), r.Verdict, pendingText(r), lagText(r), rate, held, why)
	return err
}
