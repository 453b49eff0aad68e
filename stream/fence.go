package stream

import (
	"fmt"
	"slices"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/quote"
)

// Fence is the condition under which the server stores a relay's message. It keeps a replaced leader, or bytes from a
// dead connection, from storing an event twice.
type Fence string

// The fences. The zero value means FenceAuto.
const (
	FenceAuto    Fence = "auto"    // FenceSubject in a shared stream that supports it, else FenceStream
	FenceStream  Fence = "stream"  // the stream's last sequence; every foreign message interrupts relay
	FenceSubject Fence = "subject" // the last sequence of relay's subjects; one batch is in flight
	FenceNone    Fence = "none"    // only the duplicate window stops a replaced leader; one batch is in flight
	// FencePlain is FenceNone without batches, so that messages can be forwarded as they are. One message is in flight.
	FencePlain Fence = "plain"
)

// JetStream API levels. NATS 2.10 silently ignores the filter of a subject fence.
const (
	subjectFenceAPILevel = 1 // 2.11
	atomicAPILevel       = 2 // 2.12
)

// Validate returns an error for an unknown fence.
func (f Fence) Validate() error {
	if !slices.Contains([]Fence{"", FenceAuto, FenceStream, FenceSubject, FenceNone, FencePlain}, f) {
		return &ConfigError{Key: "fence", Value: string(f), Reason: "want auto, stream, subject, none or plain"}
	}
	return nil
}

// Guards reports whether messages carry a condition that stops a replaced leader.
func (f Fence) Guards() bool { return f != FenceNone && f != FencePlain }

// Fence resolves FenceAuto. The result depends on the configuration alone, so all writers of a slot agree.
func (s State) Fence(want Fence, subjectTemplate string) Fence {
	switch {
	case want != "" && want != FenceAuto:
		return want
	case s.AllowAtomic && s.Shared(subjectTemplate) && s.subjectFenceObstacle(subjectTemplate) == "":
		return FenceSubject
	}
	return FenceStream
}

// Shared reports whether the stream takes other messages beside the template's: it has sources, or it listens both to
// the template's subjects and to others.
func (s State) Shared(subjectTemplate string) bool {
	own, err := Pattern(subjectTemplate)
	other := func(subject string) bool { return !Covered([]string{own}, subject) }
	return s.Sources || err == nil && touched(s.Subjects, own) && slices.ContainsFunc(s.Subjects, other)
}

// subjectFenceObstacle returns why a subject fence would not hold, or "".
func (s State) subjectFenceObstacle(subjectTemplate string) string {
	_, err := Pattern(subjectTemplate)
	switch {
	case s.APILevel < subjectFenceAPILevel:
		return "the server is older than 2.11"
	case err != nil:
		return "the subject template has no constant prefix"
	case s.SubjectTransform:
		return "the stream transforms subjects"
	case s.Retention != "limits":
		return fmt.Sprintf("the stream removes consumed messages (%s)", s.Retention)
	}
	return ""
}

// JudgeRepublish returns the finding of JudgeFence about a republish that drops events, if there is one.
func (s State) JudgeRepublish(want Fence, subjectTemplate string) finding.List {
	return slices.DeleteFunc(s.JudgeFence(want, subjectTemplate), func(f finding.Finding) bool { return f.Code != finding.StreamRepublish })
}

// Texts of the findings about the fence.
const (
	aboutFence  = "fence"
	unfencedFix = "run relay with --fence none"
)

// JudgeFence returns one finding about the fence that results from want, which may be auto: what it guarantees, or why
// it does not suit the stream. It is pure.
func (s State) JudgeFence(want Fence, subjectTemplate string) (l finding.List) {
	fence := s.Fence(want, subjectTemplate)
	obstacle := s.subjectFenceObstacle(subjectTemplate)
	switch {
	case !fence.Guards():
		l.OK(aboutFence, "%s, %s: no loss and commit order, but a leader that was frozen for longer than the duplicate window can store duplicates",
			fence, s.inFlight(fence))
	case fence == FenceSubject && obstacle != "":
		l.Add(finding.Fail, aboutFence, finding.StreamFence, unfencedFix, "stream %s cannot have a subject fence: %s", s.Name, obstacle)
	case s.Republish:
		l.Add(finding.Warn, aboutFence, finding.StreamRepublish, "give the other stream this one as a source, or "+unfencedFix,
			"stream %s republishes events with their fence: a stream on those subjects would drop them silently", s.Name)
	case fence == FenceSubject:
		l.OK(aboutFence, "subject, %s: publishers on other subjects do not delay relay", s.inFlight(fence))
	case want != FenceStream && s.Shared(subjectTemplate): // auto has fallen back to the stream fence
		why, fix := s.explainFallback(obstacle)
		l.Add(finding.Warn, aboutFence, finding.StreamFence, fix,
			"stream %s takes other messages too, and a busy publisher would starve relay: %s", s.Name, why)
	default:
		l.OK(aboutFence, "stream: relay must be the only regular publisher")
	}
	return l
}

// inFlight says what relay sends before it waits for an ack, under any fence but the stream fence.
func (s State) inFlight(fence Fence) string {
	if s.AllowAtomic && !s.Republish && fence != FencePlain {
		return "one atomic batch in flight"
	}
	return "one message in flight"
}

// explainFallback says why auto has chosen the stream fence in a shared stream: there is an obstacle to a subject
// fence, or else the stream lacks atomic batches.
func (s State) explainFallback(obstacle string) (why, fix string) {
	if obstacle != "" {
		return obstacle, "give relay a stream of its own, or " + unfencedFix
	}
	why = "it allows no atomic batches (allow_atomic)"
	if s.APILevel < atomicAPILevel {
		return why, "upgrade to NATS 2.12, or run relay with --fence subject"
	}
	return why, "nats stream edit " + quote.Shell(s.Name) + " --allow-batch"
}
