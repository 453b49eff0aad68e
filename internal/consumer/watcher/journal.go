package watcher

import (
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/quote"
)

// repeatAfter is how often the log repeats a state that lasts.
const repeatAfter = 10 * time.Minute

// narrowingShown is how long the log warns of a narrowed filter, as the alert does. The change may have been deliberate.
const narrowingShown = time.Hour

// journal logs the reports, for a team without Prometheus. It logs a state when that begins, and then now and again.
// It belongs to one goroutine.
type journal struct {
	log *slog.Logger

	now              time.Time
	earlier, present map[string]time.Time // when each state of the last report, and of this one, was logged
}

// due notes that the report has a state, and tells whether to log it.
func (j *journal) due(state ...any) bool {
	key := fmt.Sprintln(state...)
	if logged, lasts := j.earlier[key]; lasts && j.now.Sub(logged) < repeatAfter {
		j.present[key] = logged
		return false
	}
	j.present[key] = j.now
	return true
}

func (j *journal) write(r *report, now time.Time) {
	j.now = now
	j.earlier = j.present
	j.present = map[string]time.Time{}
	if r.blind != nil && j.due("blind", r.blind) {
		j.log.Warn("the watcher is blind", failure(finding.WatcherBlind, r.blind)...)
	}
	if r.warning != "" && j.due("table", r.warning) {
		j.log.Warn("a record in processed_events may not prove one effect", "code", finding.TableDiffers, "reason", r.warning)
	}
	for _, s := range r.streams {
		j.writeStream(s)
	}
}

func (j *journal) writeStream(s streamReport) {
	log := j.log.With("stream", s.name)
	if s.blind != nil {
		if j.due("blind", s.name, s.blind) {
			log.Warn("the watcher is blind", failure(finding.WatcherBlind, s.blind)...)
		}
		return
	}
	if s.sweepErr != nil && j.due("stalled", s.name) {
		log.Warn("the sweep was interrupted", failure(finding.SweepStalled, s.sweepErr)...)
	}
	if s.refusal != nil && j.due("refused", s.name) {
		log.Warn("NATS refuses a temporary consumer, so the watcher reads message by message",
			failure(finding.SweepStalled, refusalError(s.refusal))...)
	}
	if len(s.services)+len(s.gone) == 0 && j.due("unused", s.name) {
		log.Info("nothing to check yet: no consumer of the stream has records in this database")
	}
	for _, name := range s.gone {
		j.writeMissing(s.name, name, "all")
	}
	for _, service := range s.services {
		if len(service.missingPartitions) > 0 {
			j.writeMissing(s.name, service.name, strings.Join(service.missingPartitions, ","))
		}
		j.writeNarrowing(s.name, service)
		j.writeEffects(s.name, service)
	}
}

func (j *journal) writeMissing(stream, service, missing string) {
	if j.due("missing", stream, service, missing) {
		j.log.Warn("a service lacks JetStream consumers", "code", finding.ConsumerMissing,
			"stream", stream, "consumer", service, "missing", missing,
			"fix", "start the service, which creates them again; "+human.NewConsumer)
	}
}

func (j *journal) writeNarrowing(stream string, s serviceReport) {
	if j.now.Sub(s.narrowed.At) >= narrowingShown || !j.due("narrowed", stream, s.name, s.narrowed.Subjects) {
		return
	}
	at := s.narrowed.At.UTC().Format(time.RFC3339)
	fix := "relay explain " + string(finding.FilterNarrowed)
	if s.narrowed.Overdue {
		j.log.Warn("a consumer's filter has lacked the subjects of its handlers, and their events are skipped until they are added",
			"code", finding.FilterNarrowed, "stream", stream, "consumer", s.name, "subjects", s.narrowed.Subjects,
			"last_seen", at, "fix", fix)
		return
	}
	j.log.Warn("subjects have left a consumer's filter, and their events are skipped until they are added again",
		"code", finding.FilterNarrowed, "stream", stream, "consumer", s.name, "subjects", s.narrowed.Subjects,
		"since", at, "fix", fix)
}

func (j *journal) writeEffects(stream string, s serviceReport) {
	sweeping := s.Unchecked > 0
	if !j.due("effects", stream, s.name, s.Lost, s.Unknown, sweeping) {
		return
	}
	log := j.log.With("stream", stream, "consumer", s.name)
	switch {
	case s.faulty():
		log.Warn("acked events have no record in the consumer's database", "code", finding.EffectsLost,
			"lost", s.Lost, "unknown", s.Unknown, "unchecked_messages", s.Unchecked, "fix", verifyFix(stream, s.name))
	case sweeping:
		log.Info("sweeping: no effect is lost so far", "unchecked_messages", s.Unchecked)
	default:
		log.Info("checked: no effect is lost", "acked_sequence", s.acked)
	}
}

// verifyFix leads to verify, because only the producer's database tells a lost event from one that was rolled back.
// It does not repeat the watcher's URL, whose role could not run the redelivery that verify prints.
func verifyFix(stream, service string) string {
	return "with the settings of the stream's relay, and the service's own URL in CONSUMER_DATABASE_URL, run:\n" +
		`relay verify --inbox-url "$CONSUMER_DATABASE_URL" --stream ` + quote.Shell(stream) + " --consumer " + quote.Shell(service)
}

// failure returns the attributes of an error under one of the watcher's codes. The error's own code would lead to a
// section of the runbook about a relay.
func failure(code finding.Code, err error) []any {
	return finding.Attrs(&finding.Error{Code: code, Err: err, Fix: finding.Fix(err)})
}
