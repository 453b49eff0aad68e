package monitor

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"html/template"
	"net/http"
	"sync"
	"time"
)

// The page is one document that contains its style and its script. The browser gets their hashes and runs nothing else.
//
//go:embed page/page.html page/style.css page/script.js
var pageFiles embed.FS

// page serves people without a dashboard: the state of relay, charts of the last quarter of an hour, and the danger to
// the slot.
type page struct {
	*Monitor

	template      *template.Template
	style, script string
	policy        string // the Content-Security-Policy, with the hashes of style and script
	html, json    answer // the cached bodies of / and /status/history

	tracing    sync.Mutex // held while somebody looks for an event; guards traceAgain
	traceAgain time.Time  // when the next search may begin
}

// newPage returns the page of a relay. A test proves that the embedded template is valid.
func newPage(m *Monitor) *page {
	read := func(name string) string {
		text, _ := pageFiles.ReadFile("page/" + name) // an embedded file exists
		return string(text)
	}
	p := &page{Monitor: m, style: read("style.css"), script: read("script.js")}
	p.template = template.Must(template.New("page").Funcs(pageFuncs(m.facts)).Parse(read("page.html")))
	hash := func(text string) string {
		sum := sha256.Sum256([]byte(text))
		return "'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) + "'"
	}
	p.policy = fmt.Sprintf("default-src 'none'; style-src %s; script-src %s; connect-src 'self'; img-src data:; base-uri 'none'; "+
		"form-action 'none'; frame-ancestors 'none'", hash(p.style), hash(p.script))
	return p
}

func (p *page) serveHTML(rw http.ResponseWriter, r *http.Request) {
	p.stream.wanted(newestMessages)
	p.stream.awaitFresh(r.Context())
	p.head(rw)
	p.html.serve(rw, func(b *bytes.Buffer) error { return p.template.Execute(b, p.view(p.now())) })
}

// head writes what a browser needs to know of a document before it reads it.
func (p *page) head(rw http.ResponseWriter) {
	h := rw.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Content-Security-Policy", p.policy)
	h.Set("Referrer-Policy", "no-referrer")
}

// historyReport is the answer of /status/history. Its keys are stable; unknown is null.
type historyReport struct {
	At       time.Time    `json:"at"`            // when this response was computed
	Every    float64      `json:"every_seconds"` // interval between samples
	Verdict  verdict      `json:"verdict"`       // the headline of the status page
	Danger   dangerReport `json:"slot_danger"`   // the risk that PostgreSQL invalidates the slot
	Rates    WALRates     `json:"slot_rates"`    // averages over up to 5 minutes
	Failures []Failure    `json:"failures"`      // recent warnings and errors, one entry for each kind, the newest first
	Samples  []sample     `json:"samples"`       // oldest first
}

// serveJSON answers /status/history with the page's verdict, failures and samples. The body is cached briefly.
func (p *page) serveJSON(rw http.ResponseWriter, _ *http.Request) {
	rw.Header().Set("Content-Type", "application/json")
	p.json.serve(rw, func(b *bytes.Buffer) error {
		v := p.view(p.now())
		return json.NewEncoder(b).Encode(historyReport{
			At: v.Now, Every: sampleEvery.Seconds(), Verdict: v.Verdict, Danger: reportDanger(v.Danger), Rates: v.Rates,
			Failures: v.Failures, Samples: v.samples,
		})
	})
}

// answer caches the body of a response for answerFor, so that many readers cost the leader no more than one.
type answer struct {
	mu   sync.Mutex
	made time.Time // when text was made; zero before the first request
	text []byte
}

const answerFor = 2 * time.Second

// serve sends the cached body of a response. If there is none, or it is older than answerFor, write first makes a new
// one. The lock is released before sending, so that a slow client delays no other.
func (a *answer) serve(rw http.ResponseWriter, write func(*bytes.Buffer) error) {
	a.mu.Lock()
	if a.made.IsZero() || time.Since(a.made) >= answerFor {
		var b bytes.Buffer
		if err := write(&b); err != nil {
			a.mu.Unlock()
			http.Error(rw, "the page cannot be made: "+err.Error(), http.StatusInternalServerError)
			return
		}
		a.made, a.text = time.Now(), b.Bytes()
	}
	text := a.text // never changed, only replaced
	a.mu.Unlock()
	rw.Header().Set("Cache-Control", "no-store")
	_, _ = rw.Write(text) // the client may be gone
}
