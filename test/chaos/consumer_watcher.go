package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/limits"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/rig"
)

// watchPause is shorter than any fault, so that the watcher's rounds meet all of them.
const watchPause = 200 * time.Millisecond

const newestRecordsDelete = `DELETE FROM processed_events WHERE (consumer, event_id) IN (
	SELECT DISTINCT ON (consumer) consumer, event_id FROM processed_events ORDER BY consumer, processed_at DESC)`

// inboxWatcher is a process of relay inbox watch, and what its scrapes have shown.
type inboxWatcher struct {
	process      *sandbox.Process
	addr         string
	stopScraping func()

	// These may be read after stopScraping.
	checks map[float64]bool // the times of the checks
	counts []count
}

// startWatcher starts a watcher that reaches the database as the services do, and waits for its first check.
func (m *market) startWatcher(ctx context.Context) (err error) {
	w := &inboxWatcher{checks: map[float64]bool{}}
	if w.addr, err = sandbox.FreeAddr(ctx); err != nil {
		return err
	}
	program := rig.Relay{Limits: limits.Set{WatchPause: watchPause, PruneMargin: limits.Of(ctx).PruneMargin}}
	w.process, err = program.Start(ctx, m.log,
		"inbox", "watch", "--inbox-url", m.servicesURL, "--nats-url", m.broker.url, "--listen", w.addr)
	if err != nil {
		return err
	}
	scraping, cancel := context.WithCancel(ctx)
	var scraper sync.WaitGroup
	scraper.Go(func() { w.keepScraping(scraping, checkedSeries(m.services[0])[0]) })
	w.stopScraping = func() {
		cancel()
		scraper.Wait()
	}
	m.watcher = w
	m.closers = append(m.closers, w.close)
	return m.awaitCheck(ctx, "the watcher has made its first check", 0)
}

func (w *inboxWatcher) close() error {
	w.stopScraping()
	return w.process.Close()
}

func (w *inboxWatcher) scrape(ctx context.Context) (string, error) {
	_, body, err := rig.Call(ctx, sandbox.Stretch(askLimit), http.MethodGet, "http://"+w.addr+"/metrics", "")
	return body, err
}

// keepScraping notes each count, and each value of the series checked, until ctx ends.
func (w *inboxWatcher) keepScraping(ctx context.Context, checked string) {
	for sleep(ctx, watchPause) {
		asked := time.Now()
		body, err := w.scrape(ctx)
		if err != nil { // the watcher is starting; if it has ended, its last check fails
			continue
		}
		if at, found := rig.Series(body)[checked]; found {
			w.checks[at] = true
		}
		w.counts = append(w.counts, countsInGauges(body, span{asked, time.Now()})...)
	}
}

// judgeWatcher follows a verdict that has found every effect in the table effects. So no effect was ever lost, and the
// watcher may have counted only the JetStream consumers that chaos has deleted. Then it deletes the newest record of
// each service, which the watcher must find.
func (m *market) judgeWatcher(ctx context.Context, out io.Writer) error {
	// An event without an ack is not checked, and would get its record again.
	if err := persist(ctx, "all messages are acked", func() error { return m.checkAcks(ctx) }); err != nil {
		return err
	}
	incomplete := m.awaitCheck(ctx, "the watcher has checked all messages", 0)
	m.watcher.stopScraping()
	if err := errors.Join(incomplete, m.checkNoCounts()); err != nil {
		return err
	}
	m.diary.Info("the newest records are deleted")
	if _, err := m.db.Exec(ctx, newestRecordsDelete); err != nil {
		return err
	}
	if err := m.awaitCheck(ctx, "the watcher has found the deleted records", 1); err != nil {
		return err
	}
	_, _ = fmt.Fprintf(out, "the watcher: no false count in %d checks, and it has found %d deleted records\n",
		len(m.watcher.checks), len(m.services))
	return nil
}

func (m *market) checkAcks(ctx context.Context) error {
	return m.withStream(ctx, func(stream jetstream.Stream) (err error) {
		consumers := stream.ListConsumers(ctx)
		for c := range consumers.Info() {
			waits := c.NumPending > 0 || c.NumAckPending > 0
			if c.Config.Durable != "" && waits {
				err = fmt.Errorf("%s has %d undelivered and %d unacked messages", c.Name, c.NumPending, c.NumAckPending)
			}
		}
		return errors.Join(err, consumers.Err())
	})
}

// awaitCheck waits for a check that begins from now on, leaves no message out, and counts so many lost effects in each
// service.
func (m *market) awaitCheck(ctx context.Context, what string, lost float64) error {
	since := time.Now()
	return persist(ctx, what, func() error {
		body, err := m.watcher.scrape(ctx)
		if err != nil {
			return err
		}
		series := rig.Series(body)
		for _, s := range m.services {
			if err := checkGauges(series, s, since, lost); err != nil {
				return err
			}
		}
		return nil
	})
}

func checkGauges(series map[string]float64, s *service, since time.Time, lost float64) error {
	for _, name := range checkedSeries(s) {
		if series[name] <= float64(since.UnixMilli())/1000 {
			return fmt.Errorf("%s is absent or old", name)
		}
	}
	wanted := map[string]float64{"lost_effects": lost, "unknown_effects": 0, "unchecked_messages": 0, "forgotten_seconds": 0}
	for gauge, want := range wanted {
		name := fmt.Sprintf("inbox_%s{consumer=%q,stream=%q}", gauge, s.Name, streamName)
		got, found := series[name]
		if !found {
			return fmt.Errorf("%s is absent", name)
		}
		if got != want {
			return fmt.Errorf("%s is %v, want %v", name, got, want)
		}
	}
	return nil
}

// checkedSeries names the series with the time of the last check, for each JetStream consumer of a service.
func checkedSeries(s *service) (all []string) {
	const format = "inbox_checked_timestamp_seconds{consumer=%q,durable=%q,stream=%q}"
	for _, durable := range s.durables() {
		all = append(all, fmt.Sprintf(format, s.Name, durable, streamName))
	}
	return all
}
