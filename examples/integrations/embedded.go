package integrations

import (
	"context"
	"net/http"
	"time"

	"github.com/relay/relay/pipeline"
	"github.com/relay/relay/stream"
)

// NewPipeline describes one outbox and its stream.
func NewPipeline(name, databaseURL, natsURL string) (*pipeline.Pipeline, error) {
	return pipeline.New(pipeline.Config{
		DatabaseURL: databaseURL,
		NATS:        stream.ConnConfig{URL: natsURL},
		Slot:        name,
		Stream:      name,
		Subject:     name + ".{topic}",
		Replicas:    3, // needs a NATS cluster
		MaxAge:      7 * 24 * time.Hour,
		MaxBytes:    1e9, // for one event of 400 bytes a second; see docs/sizing.md
	})
}

// Relay delivers events until ctx ends, and serves relay's page and metrics below /name/.
func Relay(ctx context.Context, mux *http.ServeMux, name string, p *pipeline.Pipeline) error {
	mux.Handle("/"+name+"/", http.StripPrefix("/"+name, p.Handler()))
	return p.Run(ctx)
}
