package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"

	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/internal/consumer/effects"
)

// verified is what relay itself says of the shipping service, without the demo's record.
type verified struct{ handled, lost int }

func (w *world) verify(ctx context.Context) (verified, error) {
	var stdout, stderr bytes.Buffer
	code := app.Run(ctx, []string{
		"relay", "verify", "--json", "--wait=0s", "--database-url=" + w.url(), "--nats-url=" + w.nats.URL(), "--inbox-url=" + w.url(),
	}, &stdout, &stderr, nil)
	var answer struct{ Consumers []effects.Balance }
	if json.Unmarshal(stdout.Bytes(), &answer) != nil || len(answer.Consumers) != 1 {
		return verified{}, fmt.Errorf("relay verify --inbox-url: exit code %d: %s%s", code, &stdout, &stderr)
	}
	counts := answer.Consumers[0].Counts
	return verified{handled: int(counts[effects.Handled]), lost: int(counts[effects.Lost] + counts[effects.Unknown])}, nil
}
