package integrations

import (
	"context"
	"net/http"

	"github.com/relay/relay/pipeline"
	"github.com/relay/relay/stream"
)

// Relay delivers the outbox of one database until ctx ends, and serves relay's page and metrics below /name/.
func Relay(ctx context.Context, mux *http.ServeMux, name, databaseURL, natsURL string) error {
	p, err := pipeline.New(pipeline.Config{
		DatabaseURL: databaseURL,
		NATS:        stream.ConnConfig{URL: natsURL},
		Slot:        name,
		Stream:      name,
		Subject:     name + ".{topic}",
	})
	if err != nil {
		return err
	}
	if err := p.Setup(ctx); err != nil {
		return err
	}
	mux.Handle("/"+name+"/", http.StripPrefix("/"+name, p.Handler()))
	return p.Run(ctx)
}
