package stream

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/quote"
)

// Findings judges the stream for a relay with this subject template (or its constant prefix). It is pure. Relay can
// publish if nothing fails.
func (s State) Findings(subjectTemplate string) (l finding.List) {
	r := streamReport{stream: s.Name}
	s.judgeStoring(&r)
	s.judgeSubjects(&r, subjectTemplate)
	s.judgeRisks(&r)
	s.addPassed(&r.findings, subjectTemplate)
	return r.findings
}

// newStreamFix is the fix for a setting that calls for another stream.
const newStreamFix = "use a stream made by: relay stream create"

// streamReport collects the findings about a stream. Each text continues "stream NAME".
type streamReport struct {
	stream   string
	findings finding.List
}

// fail adds a failure if wrong is true.
func (r *streamReport) fail(wrong bool, about string, code finding.Code, fix, text string) {
	if wrong {
		r.findings.Add(finding.Fail, about, code, fix, "stream %s %s", r.stream, text)
	}
}

// warn adds a warning if wrong is true.
func (r *streamReport) warn(wrong bool, about string, code finding.Code, fix, text string) {
	if wrong {
		r.findings.Add(finding.Warn, about, code, fix, "stream %s %s", r.stream, text)
	}
}

// edit returns the command that changes the stream with these flags.
func (r *streamReport) edit(flags string) string {
	return "nats stream edit " + quote.Shell(r.stream) + " " + flags
}

// judgeStoring fails a stream that takes no events, or whose acks do not show that it has stored them.
func (s State) judgeStoring(r *streamReport) {
	r.fail(s.Sealed, "takes_messages", finding.StreamSealed, newStreamFix, "is sealed: it takes no messages")
	r.fail(s.Mirror, "takes_messages", finding.StreamMirror, newStreamFix, "is a mirror: it takes messages from its origin only")
	r.fail(s.AllowMsgCounter, "takes_messages", finding.StreamCounter, newStreamFix, "is a counter: it refuses events")
	r.fail(s.NoAck, "acks", finding.StreamNoAck, r.edit("--ack"), "sends no acks (no_ack): no event would count as stored")
	r.fail(s.PersistMode == "async", "acks", finding.StreamPersistAsync, newStreamFix,
		"sends acks before it has written (persist_mode async)")
}

// judgeSubjects fails a stream that listens to none of the template's subjects, and warns if it listens to only some.
func (s State) judgeSubjects(r *streamReport, subjectTemplate string) {
	pattern, err := Pattern(subjectTemplate)
	if err != nil || Covered(s.Subjects, pattern) || s.Mirror { // a mirror can have no subjects, and fails anyway
		return
	}
	have := "listens to nothing"
	if len(s.Subjects) > 0 {
		have = "listens to " + strings.Join(s.Subjects, ", ")
	}
	fix := "if consumers expect these events on the stream's present subjects, set --subject to those; otherwise:\n" +
		s.addSubject(pattern)
	some := touched(s.Subjects, pattern)
	r.warn(some, "subjects", finding.StreamSubjectsPartial, fix,
		have+", the relay's subjects are "+pattern+": it would refuse some events")
	r.fail(!some, "subjects", finding.StreamSubjects, fix, have+", the relay's subjects are "+pattern)
}

// judgeRisks warns of the settings with which relay can publish, but at a risk to the events, their order or its speed.
func (s State) judgeRisks(r *streamReport) {
	r.warn(s.Sources, "own_copy", finding.StreamSources, newStreamFix,
		"has sources: messages that the relay did not write cost it time, and order if it takes no batches")
	r.warn(s.SubjectTransform, "own_copy", finding.StreamTransform, newStreamFix,
		"changes subjects: consumers see other subjects than the relay sent")
	r.warn(s.AllowMsgTTL, "own_copy", finding.StreamMsgTTL, "",
		"lets single messages expire: events can be gone before the relay reads the tail")
	r.warn(s.Retention == "workqueue" || s.Retention == "interest", "retention", finding.StreamRetention, newStreamFix,
		fmt.Sprintf("removes messages when they are consumed (%s): after a crash only its duplicate window (%s) "+
			"keeps events from being stored twice", s.Retention, human.Span(s.DuplicateWindow)))
	r.warn(s.Storage == "memory", "storage", finding.StreamMemory, newStreamFix,
		"is kept in memory: a restart of the server loses stored events")
	r.warn(s.Discard == "old" && s.Limited(), "discard", finding.StreamDiscardOld, r.edit("--discard new"),
		"drops its oldest messages when it is full, whether consumed or not")
	r.warn(s.DuplicateWindow < DefaultDuplicateWindow, "duplicate_window", finding.StreamDuplicateWindow,
		r.edit("--dupe-window 2m")+"\nif NATS refuses that, first raise jetstream.limits.duplicate_window on every server",
		"remembers message ids for "+human.Span(s.DuplicateWindow)+" only")
	r.warn(s.APILevel >= BatchAPILevel && !s.AllowBatched && !s.Mirror, "batches", finding.StreamNotBatched, r.edit("--allow-fast"),
		"takes no batches (allow_batched is off): a foreign writer could cost order, not only time")
	if s.Leaf != nil && s.Leaf.noConsumers.Load() {
		r.warn(true, "leaf_node", finding.StreamAcrossLeaf, r.edit(fmt.Sprint("--max-msg-size ", s.Leaf.mostBytes)), fmt.Sprintf(
			"is across a leaf node, and relay cannot create a consumer on it: reading a message above %d bytes would close "+
				"the leaf node's connection", s.Leaf.mostBytes))
	}
}

// addPassed adds an OK for each check about which l has no finding.
func (s State) addPassed(l *finding.List, subjectTemplate string) {
	batches := "need nats-server 2.14"
	if s.AllowBatched {
		batches = "allowed"
	}
	takes := " takes " + subjectTemplate
	if _, err := Pattern(subjectTemplate); err != nil {
		takes = " must take each row's " + subjectTemplate
	}
	for _, check := range []struct{ about, text string }{
		{"takes_messages", "neither sealed, a mirror nor a counter"},
		{"acks", "an ack for each message, after the server has written it"},
		{"subjects", strings.Join(s.Subjects, ", ") + takes},
		{"own_copy", "no sources, subject transform or message TTL"},
		{"retention", s.Retention},
		{"storage", s.Storage},
		{"discard", s.Discard},
		{"duplicate_window", human.Span(s.DuplicateWindow) + "; after a longer outage relay compares ids with the end of the stream"},
		{"batches", batches},
	} {
		if !l.Has(check.about) {
			l.OK(check.about, "%s", check.text)
		}
	}
}

// addSubject returns the fix that makes the stream listen to pattern as well. The flag --subjects replaces the whole
// list, so the command repeats the stream's other subjects. The server refuses a list whose subjects overlap.
func (s State) addSubject(pattern string) string {
	var subjects []string
	for _, have := range s.Subjects {
		switch {
		case Covered([]string{pattern}, have): // pattern includes this subject, and replaces it
		case touched([]string{have}, pattern): // they overlap in part, so no list can have both
			return fmt.Sprintf("choose another --subject, or change the stream's %s so that %s can be added", have, pattern)
		default:
			subjects = append(subjects, have)
		}
	}
	fix := "nats stream edit " + quote.Shell(s.Name)
	for _, subject := range append(subjects, pattern) {
		fix += " --subjects " + quote.Shell(subject)
	}
	return fix
}

// The parts of a limit at which a stream counts as full, or nearly full.
const (
	Full       = 0.99 // the rest may be too small for an event
	NearlyFull = 0.9
)

// JudgeLimits judges whether the stream refuses events, now or soon, because of its limits on messages and bytes. It is
// not a part of Findings: consumers can empty the stream, and a relay simply tries again.
func (s State) JudgeLimits() (l finding.List) {
	if s.Discard != "new" {
		return nil // a full stream drops old messages
	}
	for _, limit := range []struct {
		flag string
		used uint64
		most int64
		text func(int64) string
		unit string
	}{
		{"msgs", s.Messages, s.MaxMsgs, func(n int64) string { return fmt.Sprint(n) }, " messages"},
		{"bytes", s.Bytes, s.MaxBytes, human.Size, ""},
	} {
		if limit.most <= 0 || float64(limit.used) < NearlyFull*float64(limit.most) {
			continue
		}
		level := finding.Warn
		text := "nearly full, %s of %s: then it refuses events"
		if float64(limit.used) >= Full*float64(limit.most) {
			level = finding.Fail
			text = "full, %s of %s: it refuses events, and the relay waits"
		}
		// Without any limit the stream would run into the server's own, of which nothing warns.
		larger := 2 * min(limit.most, math.MaxInt64/2)
		fix := fmt.Sprintf("nats stream edit %s --max-%s=%d", quote.Shell(s.Name), limit.flag, larger)
		if limit.flag == "bytes" {
			fix = s.askForRoom(human.Size(larger)) + "\n" + fix
		}
		l.Add(level, "limits", finding.StreamFull, fix,
			"stream %s is "+text, s.Name, limit.text(int64(min(limit.used, 1<<62))), limit.text(limit.most)+limit.unit)
	}
	return l
}

// askForRoom returns the step before a change of max_bytes to size. A cluster does not refuse the change as a whole: the
// servers with enough room apply it, and the others cannot open the stream after their next restart.
func (s State) askForRoom(size string) string {
	setting := "max_file_store"
	if s.Storage == "memory" {
		setting = "max_memory_store"
	}
	return "first make sure that " + setting + " on every NATS server has room for " + size + " beside the other streams' limits"
}

// shortMaxAge is the max_age below which an ordinary outage outlasts the messages.
const shortMaxAge = time.Hour

// JudgeExpiry warns of a limit for each subject and of a short max_age.
func (s State) JudgeExpiry() (l finding.List) {
	if s.MaxMsgsPerSubject > 0 && s.Discard != "old" { // otherwise it is reported under discard
		does := fmt.Sprintf("keeps %d messages of a subject and drops older ones, whether consumed or not", s.MaxMsgsPerSubject)
		if s.DiscardNewPerSubject {
			does = fmt.Sprintf("refuses more than %d messages of a subject: then the relay waits", s.MaxMsgsPerSubject)
		}
		l.Add(finding.Warn, "limits", finding.StreamSubjectLimit, "nats stream edit "+quote.Shell(s.Name)+" --max-msgs-per-subject=-1",
			"it %s", does)
	}
	if s.MaxAge > 0 && s.MaxAge < shortMaxAge {
		l.Add(finding.Warn, "max_age", finding.StreamMaxAge, "nats stream edit "+quote.Shell(s.Name)+" --max-age 7d",
			"messages are deleted after %s: a consumer or a relay that is unreachable for longer misses them", human.Span(s.MaxAge))
	}
	return l
}
