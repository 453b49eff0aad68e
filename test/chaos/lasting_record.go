package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/test/mutant"
	"github.com/relay/relay/test/rig"
)

const scrapeEvery = lastingMinute / 2

// lastingRecord is what a round with --lasting has observed. Its times are those of the story, and so speedUp times the
// real ones. They count from the first scrape.
type lastingRecord struct {
	Fault lastingFault
	// Scrapes has an entry for every 30 s, with the value of each series as Prometheus would write it.
	Scrapes []map[string]string
	Events  []eventRecord
}

// eventRecord is what became of an event in one service, by PostgreSQL alone. Its times are minutes.
type eventRecord struct {
	Service   string
	Committed float64
	Effect    *float64 // nil: none until the end
	Dead      *float64 // when it became a dead letter, if it is one at the end
	Held      bool     // at the end
}

// The newcomer owes only refunds an effect. $2 is the beginning of the record, and $3 the real seconds of a minute.
const eventsSelect = `SELECT service, extract(epoch FROM created_at - $2) / $3,
		(SELECT extract(epoch FROM min(at) - $2) / $3 FROM effects e WHERE e.service = s.service AND event_id = o.id),
		(SELECT extract(epoch FROM failed_at - $2) / $3 FROM inbox_dead WHERE consumer = service AND event_id = o.id::text),
		EXISTS (SELECT FROM inbox_held WHERE consumer = service AND event_id = o.id::text)
	FROM outbox o, unnest($1::text[]) s (service)
	WHERE created_at >= $2 AND (service <> '` + newcomerService + `' OR topic = 'refund')`

func (l *lasting) readEvents(ctx context.Context) ([]eventRecord, error) {
	rows, err := l.db.Query(ctx, eventsSelect, l.names(), l.began, lastingMinute.Seconds())
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowToStructByPos[eventRecord])
}

// scrapeUntil scrapes the relays and runs the shipped query, every 30 s of the story. If the machine has stalled, it
// repeats the last scrape for those that it has missed.
func (l *lasting) scrapeUntil(ctx context.Context, over <-chan struct{}) (all []map[string]string, err error) {
	query, err := shippedQuery(ctx)
	if err != nil {
		return nil, err
	}
	for {
		series, err := l.scrapeInbox(ctx, query)
		if err != nil {
			return nil, err
		}
		for _, relay := range l.relays {
			l.scrapeRelay(ctx, relay, series)
		}
		for len(all) > 0 && len(all) < int(time.Since(l.began)/scrapeEvery) {
			all = append(all, all[len(all)-1])
		}
		all = append(all, series)
		select {
		case <-over:
			return all, nil
		case <-time.After(time.Until(l.began.Add(time.Duration(len(all)) * scrapeEvery))):
		}
	}
}

// scrapeRelay adds a relay's series, with the labels that Prometheus gives a target. A relay that is down has none.
func (l *lasting) scrapeRelay(ctx context.Context, relay *member, series map[string]string) {
	body, err := relay.scrape(ctx)
	if err != nil {
		return
	}
	target := fmt.Sprintf(`job="relay",instance=%q`, relay.name)
	for key, value := range rig.Series(body) {
		name, labels, labelled := strings.Cut(key, "{")
		if labelled {
			labels = target + "," + labels
		} else {
			labels = target + "}"
		}
		series[name+"{"+labels] = l.inStory(name, value)
	}
}

// scrapeInbox returns the series that an exporter makes of the query.
func (l *lasting) scrapeInbox(ctx context.Context, query string) (map[string]string, error) {
	rows, err := l.db.Query(ctx, `SELECT q.consumer, key, value::float8
		FROM (`+query+`) q, jsonb_each_text(to_jsonb(q) - 'consumer')`)
	if err != nil {
		return nil, err
	}
	series := map[string]string{}
	var consumer, column string
	var value float64
	_, err = pgx.ForEachRow(rows, []any{&consumer, &column, &value}, func() error {
		series[fmt.Sprintf(`inbox_%s{job="inbox",consumer=%q}`, column, consumer)] = l.inStory(column, value)
		return nil
	})
	return series, err
}

// inStory formats a metric's value, and converts it to the story's time if it is a point in time or a duration.
func (l *lasting) inStory(name string, value float64) string {
	if strings.HasSuffix(name, "_timestamp_seconds") {
		value -= float64(l.began.UnixMilli()) / 1000
	}
	if strings.HasSuffix(name, "_seconds") {
		value *= speedUp
	}
	return strconv.FormatFloat(value, 'f', -1, 64)
}

// shippedQuery returns the SQL in deploy/prometheus/inbox.queries.yml.
func shippedQuery(ctx context.Context) (string, error) {
	repository, err := mutant.Repository(ctx)
	if err != nil {
		return "", err
	}
	text, err := os.ReadFile(filepath.Join(repository, "deploy/prometheus/inbox.queries.yml")) //nolint:gosec // of the repository
	if err != nil {
		return "", err
	}
	_, rest, _ := strings.Cut(string(text), "query: |\n")
	query, _, found := strings.Cut(rest, "  metrics:\n")
	if !found {
		return "", errors.New("inbox.queries.yml has no query")
	}
	return query, nil
}
