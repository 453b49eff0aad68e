package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/rig"
)

// usage is the memory and the number of goroutines of a relay at one moment.
type usage struct {
	rss        float64 // MiB
	goroutines float64
}

// most returns the larger value of each figure.
func (u usage) most(other usage) usage {
	return usage{rss: max(u.rss, other.rss), goroutines: max(u.goroutines, other.goroutines)}
}

const usageEvery = 5 * time.Second

// usage returns the larger values of the two relays.
func (w *world) usage(ctx context.Context) (most usage) {
	for _, m := range w.relays {
		if u, err := m.usage(ctx); err == nil { // otherwise the relay is dead or frozen
			most = most.most(u)
		}
	}
	return most
}

var listens = regexp.MustCompile(`msg="health and metrics" url=(\S+)`)

// url returns where the present process serves its metrics, which is among the first things that it logs.
func (m *member) url() (string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	head := make([]byte, 32<<10)
	n, _ := m.log.ReadAt(head, m.logStart) // mostly short
	found := listens.FindSubmatch(head[:n])
	if found == nil {
		return "", fmt.Errorf("%s does not listen yet", m.name)
	}
	return string(found[1]), nil
}

func (m *member) usage(ctx context.Context) (u usage, err error) {
	metrics, err := m.metrics(ctx)
	if err != nil {
		return u, err
	}
	u.goroutines = metrics["go_goroutines"]
	used, err := m.proc().Usage()
	if errors.Is(err, errors.ErrUnsupported) {
		return u, nil // only Linux tells the memory
	}
	if err != nil {
		return u, err
	}
	u.rss = float64(used.RSSBytes) / (1 << 20)
	return u, nil
}

func (m *member) metrics(ctx context.Context) (map[string]float64, error) {
	body, err := m.scrape(ctx)
	return rig.Metrics(body), err
}

// scrape returns the body of /metrics.
func (m *member) scrape(ctx context.Context) (string, error) {
	url, err := m.url()
	if err != nil {
		return "", err
	}
	_, body, err := rig.Call(ctx, sandbox.Stretch(askLimit), http.MethodGet, url+"/metrics", "")
	return body, err
}

// took records the relays' usage early in the run, at the peak and late in the run, from samples in the order of time.
// A relay grows until it has met each kind of fault, so the first tenth is left out. It also grows for a moment after
// each restart of a server, so early and late stand for the medians of the first and the last quarter of the rest.
func (r *result) took(all []usage) {
	rest := all[len(all)/10:]
	n := (len(rest) + 3) / 4
	begin, end, peak := median(rest[:n]), median(rest[len(rest)-n:]), usage{}
	for _, u := range all {
		peak = peak.most(u)
	}
	r.RSSBegin, r.RSSPeak, r.RSSEnd = begin.rss, peak.rss, end.rss
	r.GoroutinesBegin, r.GoroutinesPeak, r.GoroutinesEnd = begin.goroutines, peak.goroutines, end.goroutines
}

// median returns the median of each figure. It needs at least one sample.
func median(all []usage) usage {
	of := func(figure func(usage) float64) float64 {
		sorted := make([]float64, len(all))
		for i, u := range all {
			sorted[i] = figure(u)
		}
		slices.Sort(sorted)
		return sorted[len(sorted)/2]
	}
	return usage{
		rss:        of(func(u usage) float64 { return u.rss }),
		goroutines: of(func(u usage) float64 { return u.goroutines }),
	}
}
