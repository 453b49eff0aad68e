package monitor

import (
	"bytes"
	"context"
	"net/http"
	"time"
)

// Limits for the search of an event. The port has no login, and a search in vain costs the leader as much CPU as
// 100 000 events.
const (
	traceFor   = 5 * time.Second
	traceRest  = 3   // the pause after a search is so many times as long as that search
	traceBytes = 300 // of an id
)

// serveTrace answers /trace?id=ID with an HTML fragment that tells where that event is. Only one search runs at a time,
// and the next must wait traceRest times as long as it took, so that searches cannot keep the leader busy.
func (p *page) serveTrace(rw http.ResponseWriter, r *http.Request) {
	id := r.URL.Query().Get("id")
	if id == "" || len(id) > traceBytes {
		http.Error(rw, "want the id of an event: trace?id=ID", http.StatusBadRequest)
		return
	}
	if !p.tracing.TryLock() {
		http.Error(rw, "Somebody else looks for an event: try again in some seconds.", http.StatusServiceUnavailable)
		return
	}
	defer p.tracing.Unlock()
	select {
	case <-time.After(time.Until(p.traceAgain)):
	case <-r.Context().Done():
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), traceFor)
	defer cancel()
	began := time.Now()
	found := p.Find(ctx, id)
	p.traceAgain = time.Now().Add(traceRest * time.Since(began))
	var b bytes.Buffer
	if err := p.template.ExecuteTemplate(&b, "trace", found); err != nil {
		http.Error(rw, "the answer cannot be made: "+err.Error(), http.StatusInternalServerError)
		return
	}
	p.head(rw)
	rw.Header().Set("Cache-Control", "no-store")
	_, _ = rw.Write(b.Bytes()) // the client may be gone
}
