package checkup

import (
	"fmt"
	"io"
	"reflect"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/health/monitor"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/slot"
)

// The columns of status.
const (
	statusWidth  = 96 // the verdict of the first line ends here, or at the end of a narrower terminal
	statusIndent = 15
	statusColumn = 30 // the first of two
)

// PrintStatus writes the report for people: the verdict, the pending events, the room that is left, the stream, then
// each problem with its fix. state is nil if PostgreSQL could not be asked.
func PrintStatus(w io.Writer, p human.OutputStyle, c servers.Config, r *StatusReport, state *slot.State) error {
	b := &strings.Builder{}
	printHeadline(b, p, c.Slot.Slot, leaderText(r, state), r.Verdict)
	if r.Slot != nil {
		statusRow(b, p, "pending", pendingText(r), "lag "+lagText(r))
		statusRow(b, p, "WAL held", heldText(r, state), walText(r))
		if text := roomText(r); text != "" {
			statusRow(b, p, "room", text, "")
		}
	}
	if r.Stream != nil {
		printStreamRow(b, p, r.Stream)
	}
	if r.Audit != nil {
		statusRow(b, p, "verified", verifiedText(r.Audit), "")
	}
	if r.Sweep != nil {
		statusRow(b, p, "sweep", sweepText(r.Sweep), "")
	}
	if len(r.Consumers) > 0 {
		statusRow(b, p, "read by", consumersText(r.Consumers), "")
	}
	if f := r.LastFailure; f != nil {
		statusRow(b, p, "last failure", failureText(f), "")
	}
	if f := r.LastError; f != nil && !reflect.DeepEqual(f, r.LastFailure) {
		statusRow(b, p, "last error", failureText(f), "")
	}
	printReasons(b, p, r)
	_, err := io.WriteString(w, p.Flow(b.String()))
	return err
}

// printHeadline writes the slot's name, the text about the leader and, on the right, the verdict. The text about the
// leader moves to a row of its own if the line has no room for it.
func printHeadline(b *strings.Builder, p human.OutputStyle, slotName, leader, verdict string) {
	const minGap = 3
	colour := map[string]int{VerdictOK: human.Green, VerdictBehind: human.Yellow, VerdictBroken: human.Red}[verdict]
	right := strings.ToUpper(verdict)
	left := slotName + "   " + leader
	leaderFits := p.Holds(left + strings.Repeat(" ", minGap) + right)
	if !leaderFits {
		left = slotName
	}
	width := statusWidth
	if p.Width > 0 {
		width = min(width, p.Width)
	}
	gap := max(minGap, width-utf8.RuneCountInString(left)-len(right))
	fmt.Fprintf(b, "%s%s%s\n", left, strings.Repeat(" ", gap), p.Paint(colour, right))
	if !leaderFits {
		statusRow(b, p, "leader", leader, "")
	}
}

// printStreamRow writes the row with the stream's name, storage, replicas and messages.
func printStreamRow(b *strings.Builder, p human.OutputStyle, s *streamReport) {
	messages := human.Plural(int(min(s.Messages, 1<<60)), "message", "messages")
	if s.LastStoredAt != nil {
		messages += ", the last " + human.Span(time.Since(*s.LastStoredAt)) + " ago"
	}
	replicas := human.Plural(s.Replicas, "replica", "replicas") + behindText(s.ReplicasBehind)
	statusRow(b, p, "stream", fmt.Sprintf("%s, %s, %s", s.Name, s.Storage, replicas), messages)
}

// statusRow writes one or two cells after a name. On a terminal, a first cell that overflows its column pushes the
// second one to the next line.
func statusRow(b *strings.Builder, p human.OutputStyle, name, left, right string) {
	long := utf8.RuneCountInString(left) > statusColumn && p.Width > 0
	switch {
	case right == "":
		fmt.Fprintf(b, "  %-12s %s\n", name, p.Fit(left, statusIndent))
	case long:
		fmt.Fprintf(b, "  %-12s %s\n%*s%s\n", name, p.Fit(left, statusIndent), statusIndent, "", p.Fit(right, statusIndent))
	default:
		fmt.Fprintf(b, "  %-12s %-*s %s\n", name, statusColumn, left, p.Fit(right, statusIndent+statusColumn+1))
	}
}

// printReasons writes the report's warnings and failures, each with its fix below. Why a figure is unknown is left to
// the JSON, except for the stream, its consumers, and the number of pending events beside a verdict that is not ok.
func printReasons(b *strings.Builder, p human.OutputStyle, r *StatusReport) {
	var reasons finding.List
	for _, f := range r.Reasons {
		fault := f.Level >= finding.Warn // warn, behind or fail
		explainsPending := f.Code == finding.PendingUnknown && r.Verdict != VerdictOK
		unchecked := f.Code == finding.ConsumersUnknown || f.Code == finding.StreamUnknown
		if fault || explainsPending || unchecked {
			reasons = append(reasons, f)
		}
	}
	const padding = statusIndent - len("  FAIL") // from the level's mark to the text
	for i, f := range reasons {
		fmt.Fprintf(b, "  %s%*s%s\n", mark(p, f.Level), padding, "", p.Fit(f.Text, statusIndent))
		if i+1 < len(reasons) && reasons[i+1].Fix == f.Fix {
			continue // the next reason prints the same fix
		}
		for _, line := range human.Lines(f.Fix) {
			fmt.Fprintf(b, "%*s  %s\n", statusIndent, "", line)
		}
	}
}

// leaderText says who holds the slot and since when, or why that is nobody.
func leaderText(r *StatusReport, state *slot.State) string {
	switch {
	case state == nil:
		return "not known: PostgreSQL could not be asked"
	case state.InRecovery:
		return state.Where + " is a standby"
	case slotIsElsewhere(state):
		return "is the slot of another database"
	case r.Slot == nil:
		return "no such slot on " + state.Where
	case r.Leader == nil && r.waitsForNATS:
		return "a relay is running, and waits for NATS"
	case r.Leader == nil && state.Slot.InactiveSince != nil:
		return "no leader for " + human.Span(state.At.Sub(*state.Slot.InactiveSince))
	case r.Leader == nil:
		return "no leader"
	}
	text := "leading"
	if r.Leader.Since != nil {
		text += " for " + human.Span(state.At.Sub(*r.Leader.Since))
	}
	switch {
	case r.Leader.DecodingSince != nil:
		text += ", PostgreSQL is decoding"
	case r.Leader.URL != nil && r.Leader.State != nil:
		text += ", " + *r.Leader.State
	}
	text += fmt.Sprintf("  (walsender %d", r.Leader.PID)
	if r.Leader.Address != nil {
		text += " for " + *r.Leader.Address
	}
	if r.Leader.Protocol != nil {
		text += fmt.Sprintf(", protocol %d", *r.Leader.Protocol)
	}
	return text + ")"
}

// pendingText returns the number of pending events, and the age of the oldest if that is known. A tilde marks an
// estimate. AtLeast, Exact and Source are set whenever Events is.
func pendingText(r *StatusReport) string {
	p := r.Pending
	switch {
	case p.Events == nil && r.Leader != nil && r.Leader.URL == nil: // there is a leader, and it has not answered
		return "not known, ask with --relay"
	case p.Events == nil:
		return "not known"
	}
	text := human.Plural(int(*p.Events), "event", "events")
	switch {
	case *p.AtLeast && *p.Source == PendingLeader:
		text += " in the relay, perhaps more in PostgreSQL"
	case *p.AtLeast:
		text = "~ " + text + " or more"
	case !*p.Exact:
		text = "~ " + text
	}
	if p.OldestAgeSeconds != nil && *p.OldestAgeSeconds > 0 {
		text += ", the oldest " + human.Span(human.LongTime(*p.OldestAgeSeconds))
	}
	return text
}

// roomText returns how long the slot is safe if nothing more is confirmed.
func roomText(r *StatusReport) string {
	switch {
	case r.Slot.LostInSeconds == nil || r.Slot.WALBytesPerSecond == nil:
		return ""
	case *r.Slot.LostInSeconds <= 0:
		return "none: the slot is lost at the next checkpoint, unless it moves"
	}
	return fmt.Sprintf("for %s if nothing is confirmed, at %s of WAL a second",
		human.Span(human.LongTime(*r.Slot.LostInSeconds)), human.Size(int64(*r.Slot.WALBytesPerSecond)))
}

// failureText describes a relay's logged failure: how long ago it was, whether it is over, its message and reason, and
// how often it has recurred.
func failureText(f *monitor.Failure) string {
	text := human.Span(time.Since(f.Last)) + " ago"
	if f.Resolved {
		text += ", resolved"
	}
	text += ": " + f.Message
	if f.Reason != nil {
		text += ": " + *f.Reason
	}
	if f.Times > 1 {
		text += fmt.Sprintf(" (%d times in %s)", f.Times, human.Span(f.Last.Sub(f.First)))
	}
	return text
}

func lagText(r *StatusReport) string {
	text := human.SizeOr(r.Lag.Bytes)
	if r.Lag.Seconds != nil {
		text += ", " + human.Span(time.Duration(*r.Lag.Seconds*float64(time.Second)))
	}
	return text
}

func heldText(r *StatusReport, state *slot.State) string {
	text := human.SizeOr(r.Slot.RetainedBytes)
	if state.MaxSlotWALKeepBytes != nil {
		return text + " of " + human.Size(*state.MaxSlotWALKeepBytes)
	}
	return text + ", no limit"
}

// walText divides the held WAL into the unconfirmed part and the part that is kept for the oldest running transaction.
func walText(r *StatusReport) string {
	if r.Lag.Bytes == nil || r.Slot.TransactionBytes == nil {
		return ""
	}
	return fmt.Sprintf("%s unconfirmed, %s by the oldest transaction", human.Size(*r.Lag.Bytes),
		human.Size(*r.Slot.TransactionBytes))
}

// behindText follows the number of a stream's replicas.
func behindText(replicas int) string {
	if replicas == 0 {
		return ""
	}
	return fmt.Sprintf(" (%d behind)", replicas)
}
