package inbox

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/text/wildcard"
)

// Handlers has a handler for each subject of a [Service]. The keys are written like Service.Subjects, with wildcards
// and partitions, and no two may match the same subject. They are the filter of one JetStream consumer, or of one for
// each partition, so an aggregate keeps its order across subjects. Each handler is called as Config.Handle is.
//
// The replicas of all versions share that filter, so an event can reach a replica that has no handler for it. It never
// counts as handled there. While its subject is new in the filter, it is retried like any failure, which gives the
// newer replica time to take over. A subject is new from its addition during the replica's life, until it is removed or
// one such event has used up its attempts. Otherwise, as after a rollback, the event becomes a dead letter at once.
// docs/changing-subjects.md has the steps to add and remove a subject.
type Handlers map[string]func(ctx context.Context, tx pgx.Tx, m Message) error

func (h Handlers) subjects() []string { return slices.Sorted(maps.Keys(h)) }

// validate refuses handlers that would leave it open who gets an event.
func (h Handlers) validate() error {
	subjects := h.subjects()
	for i, subject := range subjects {
		switch {
		case subject == "":
			return configError(`a key of Handlers is empty: ">" matches all subjects`)
		case h[subject] == nil:
			return configError(fmt.Sprintf("the handler of %q is nil", subject))
		}
		for _, other := range subjects[:i] {
			if wildcard.Overlap(patternOf(other), patternOf(subject)) {
				return configError(fmt.Sprintf("the keys %q and %q of Handlers overlap: an event can have only one handler", other, subject))
			}
		}
	}
	return nil
}

// router returns the Config.Handle that calls an event's own handler.
func (h Handlers) router() func(context.Context, pgx.Tx, Message) error {
	type route struct {
		pattern string
		handle  func(context.Context, pgx.Tx, Message) error
	}
	var routes []route
	for subject, handle := range h {
		routes = append(routes, route{patternOf(subject), handle})
	}
	return func(ctx context.Context, tx pgx.Tx, m Message) error {
		for _, r := range routes {
			if wildcard.Covers(r.pattern, m.Subject) {
				return r.handle(ctx, tx, m)
			}
		}
		return errNoHandler
	}
}

// expression returns a regular expression for PostgreSQL that matches the subjects which have a handler. Without
// Handlers it is empty, and so matches all subjects, as Handle does.
func (h Handlers) expression() string {
	var alternatives []string
	for _, subject := range h.subjects() {
		tokens := strings.Split(patternOf(subject), ".")
		for i, token := range tokens {
			switch token {
			case "*":
				tokens[i] = `[^.]+`
			case ">":
				tokens[i] = `.+`
			default:
				tokens[i] = regexp.QuoteMeta(token)
			}
		}
		alternatives = append(alternatives, "^"+strings.Join(tokens, `\.`)+"$")
	}
	return strings.Join(alternatives, "|")
}

// warnOfOtherSubjects has the handler of cfg log the first event that is outside subjects. It still gets every event.
func warnOfOtherSubjects(cfg Config, subjects []string, log *slog.Logger) Config {
	if len(subjects) == 0 {
		return cfg
	}
	var patterns []string
	for _, subject := range subjects {
		patterns = append(patterns, patternOf(subject))
	}
	var warned atomic.Bool
	check := func(m *Message) {
		if !warned.Load() && !anyCovers(patterns, m.Subject) && !warned.Swap(true) {
			log.Warn("the handler gets events outside Subjects, because the JetStream consumer has a wider filter: Handlers prevents that",
				"event_id", m.ID, "subject", m.Subject, "subjects", subjects)
		}
	}
	if handle := cfg.Handle; handle != nil {
		cfg.Handle = func(ctx context.Context, tx pgx.Tx, m Message) error {
			check(&m)
			return handle(ctx, tx, m)
		}
	}
	if handle := cfg.HandleBatch; handle != nil {
		cfg.HandleBatch = func(ctx context.Context, tx pgx.Tx, batch []Message) error {
			for i := range batch {
				check(&batch[i])
			}
			return handle(ctx, tx, batch)
		}
	}
	return cfg
}
