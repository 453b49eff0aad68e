package main

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/relay/relay/test/rig"
)

// A count is taken from the watcher's gauges, and also from its log, which has the rounds that fall between two scrapes.
var (
	countingGauge = regexp.MustCompile(`^inbox_(lost_effects|unknown_effects|missing_consumers|forgotten_seconds)\{`)
	countingLine  = regexp.MustCompile(`(?m)^.* code=(effects_lost|consumer_missing) .*$`)
)

// count is a claim of the watcher that something is wrong.
type count struct {
	text            string
	seen            span
	missingConsumer bool // it claims no more than that
}

// countsInGauges returns the counts in the body of a scrape.
func countsInGauges(body string, seen span) (all []count) {
	for name, value := range rig.Series(body) {
		if value != 0 && countingGauge.MatchString(name) {
			all = append(all, count{
				text:            fmt.Sprint(seen.to.Format(clockFormat), " ", name, " ", value),
				seen:            seen,
				missingConsumer: strings.HasPrefix(name, "inbox_missing_consumers{"),
			})
		}
	}
	return all
}

func countsInLog(log string) (all []count, err error) {
	for _, line := range countingLine.FindAllString(log, -1) {
		fields := logFields(line)
		at, err := time.Parse(time.RFC3339, fields["time"])
		if err != nil {
			return nil, fmt.Errorf("read the log's line %q: %w", line, err)
		}
		all = append(all, count{
			text:            line,
			seen:            span{at, at.Add(time.Millisecond)}, // the log cuts the rest off
			missingConsumer: fields["code"] == "consumer_missing",
		})
	}
	return all, nil
}

// falseCounts describes all counts but those of a missing consumer at a time when chaos had deleted the consumers.
func falseCounts(counts []count, deletions []span) (texts []string) {
	for _, c := range counts {
		isTrue := c.missingConsumer && slices.ContainsFunc(deletions, c.seen.overlaps)
		if !isTrue {
			texts = append(texts, c.text)
		}
	}
	return texts
}

// checkNoCounts returns the watcher's false counts. The scraping must have stopped.
func (m *market) checkNoCounts() error {
	log, err := os.ReadFile(m.log.Name())
	if err != nil {
		return err
	}
	logged, err := countsInLog(string(log))
	if err != nil {
		return err
	}
	deletions := m.deletions.of(allServices)
	return errors.Join(
		errorIfAny("the watcher", "false counts in its gauges", falseCounts(m.watcher.counts, deletions)),
		errorIfAny("the watcher", "false counts in its log", falseCounts(logged, deletions)),
	)
}
