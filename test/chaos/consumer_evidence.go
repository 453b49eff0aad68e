package main

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/consumer/inboxrow"
)

// The rows of inbox_dead are soon deleted, so a trigger copies each crash note and each new dead letter, in the
// transaction that writes it. A retry that fails only changes the reason of a dead letter, and makes no new one.
const evidenceTables = `
	CREATE TABLE dead_writes (service text, event_id uuid, process text, at timestamptz, reason text, attempts int, note bool);
	CREATE VIEW ever_dead AS SELECT * FROM dead_writes WHERE NOT note;
	CREATE FUNCTION remember() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
		INSERT INTO dead_writes VALUES (NEW.consumer, NEW.event_id::uuid, split_part(current_setting('application_name'), ' ', 2),
			clock_timestamp(), NEW.reason, NEW.attempts, starts_with(NEW.reason, '` + inboxrow.NoteMark + `'));
		RETURN NULL; END $$;
	CREATE TRIGGER remember_new AFTER INSERT ON inbox_dead FOR EACH ROW EXECUTE FUNCTION remember();
	CREATE TRIGGER remember_changed_note AFTER UPDATE OF reason ON inbox_dead FOR EACH ROW
		WHEN (starts_with(OLD.reason, '` + inboxrow.NoteMark + `')) EXECUTE FUNCTION remember()`

const (
	deadWritesSelect = `SELECT event_id::text, process, at, reason, attempts, note,
			EXISTS (SELECT FROM poisoned p WHERE (p.service, p.event_id) = (w.service, w.event_id)),
			coalesce(substring(reason FROM 'the process has ended while it was handled, (\d+) times')::int, 0)
		FROM dead_writes w WHERE service = $1 ORDER BY at`
	placesSelect = `SELECT id::text, aggregate_id, sequence FROM outbox WHERE sequence IS NOT NULL`
)

// The judge looks for these messages in the log. The warnings are those of package inbox.
const (
	aloneWarning   = "an event is handled alone"
	giveUpWarning  = "events that another process got are still not done"
	stoppedMessage = "a replica has stopped"
)

// evidence is what is known about one service after a round, apart from its effects.
type evidence struct {
	spared   bool
	attempts int              // of the service; 0: the default
	places   map[string]place // by event id
	writes   []deadWrite      // the oldest first
	absences []span

	// These come from the log.
	alone   []countedCrash
	giveUps []time.Time
	stops   map[string]time.Time // by process
}

// place is where an event belongs in the order.
type place struct {
	aggregate string
	sequence  int64
}

// deadWrite is a crash note or a new dead letter, as a process has written it into inbox_dead.
type deadWrite struct {
	Event    string
	Process  string
	At       time.Time
	Reason   string
	Attempts int
	Note     bool
	Poisoned bool // the event is or was poisoned
	Ends     int  // of processes, according to the reason; a note includes the end of its own writer
}

// countedCrash is a process's conclusion that so many others have ended while they handled an event.
type countedCrash struct {
	event   string
	process string
	at      time.Time
	ends    int
}

type span struct{ from, to time.Time }

func (p span) overlaps(other span) bool {
	return !p.from.After(other.to) && !other.from.After(p.to)
}

// allServices stands for the name of a service in an absence that meets each of them.
const allServices = ""

// absences records when a service has lacked something. It is safe for concurrent use.
type absences struct {
	mu        sync.Mutex
	byService map[string][]span
}

// begin records an absence that lasts until end is called.
func (a *absences) begin(service string) (end func()) {
	from := time.Now()
	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		if a.byService == nil {
			a.byService = map[string][]span{}
		}
		a.byService[service] = append(a.byService[service], span{from, time.Now()})
	}
}

func (a *absences) of(service string) []span {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Concat(a.byService[allServices], a.byService[service])
}

// gatherEvidence reads the database and the log.
func (m *market) gatherEvidence(ctx context.Context, s *service) (evidence, error) {
	e := evidence{spared: s.Spared, attempts: s.Attempts, absences: m.absences.of(s.Name), stops: map[string]time.Time{}}
	rows, err := m.db.Query(ctx, deadWritesSelect, s.Name)
	if err != nil {
		return e, err
	}
	if e.writes, err = pgx.CollectRows(rows, pgx.RowToStructByPos[deadWrite]); err != nil {
		return e, err
	}
	if e.places, err = m.readPlaces(ctx); err != nil {
		return e, err
	}
	log, err := os.ReadFile(m.log.Name())
	if err != nil {
		return e, err
	}
	for line := range strings.Lines(string(log)) {
		if err := e.addLine(line, s.Name); err != nil {
			return e, fmt.Errorf("read the log's line %q: %w", line, err)
		}
	}
	return e, nil
}

func (m *market) readPlaces(ctx context.Context) (map[string]place, error) {
	rows, err := m.db.Query(ctx, placesSelect)
	if err != nil {
		return nil, err
	}
	places := map[string]place{}
	var id string
	var p place
	_, err = pgx.ForEachRow(rows, []any{&id, &p.aggregate, &p.sequence}, func() error {
		places[id] = p
		return nil
	})
	return places, err
}

// addLine adds what a line of the log tells about this service.
func (e *evidence) addLine(line, service string) error {
	isIn := func(text string) bool { return strings.Contains(line, text) }
	if !slices.ContainsFunc([]string{aloneWarning, giveUpWarning, stoppedMessage}, isIn) {
		return nil
	}
	fields := logFields(line)
	if fields["consumer"] != service {
		return nil
	}
	at, err := time.Parse(time.RFC3339, fields["time"])
	if err != nil {
		return err
	}
	switch {
	case isIn(stoppedMessage):
		e.stops[fields["process"]] = at
	case isIn(giveUpWarning):
		e.giveUps = append(e.giveUps, at)
	default:
		ends, err := strconv.Atoi(fields["ends"])
		if err != nil {
			return err
		}
		e.alone = append(e.alone, countedCrash{fields["event_id"], fields["process"], at, ends})
	}
	return nil
}

var unquotedField = regexp.MustCompile(`(\w+)=([^"\s]+)`)

// logFields returns those fields of a line of slog's text format whose values have no quotes.
func logFields(line string) map[string]string {
	fields := map[string]string{}
	for _, match := range unquotedField.FindAllStringSubmatch(line, -1) {
		fields[match[1]] = match[2]
	}
	return fields
}
