package workflow

import (
	"net/http"
	"sync/atomic"
)

// Switch is an http.Handler that delegates to the handler of the running relay. The zero value answers 503.
type Switch struct{ to atomic.Pointer[http.Handler] }

// Serve delegates to h until stop is called.
func (s *Switch) Serve(h http.Handler) (stop func()) {
	s.to.Store(&h)
	return func() { s.to.Store(nil) }
}

func (s *Switch) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if h := s.to.Load(); h != nil {
		(*h).ServeHTTP(w, r)
		return
	}
	http.Error(w, "relay is not running", http.StatusServiceUnavailable)
}
