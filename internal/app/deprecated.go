package app

import (
	"context"
	"log/slog"

	"github.com/relay/relay/finding"
)

// deprecatedKeys repeats reason and fix in the JSON log under the keys that the first release had for them.
type deprecatedKeys struct{ slog.Handler }

// Handle passes a record on. In a warning or an error it repeats two attributes under the keys of the first release:
// reason as err or problem, and fix as advice.
func (h deprecatedKeys) Handle(ctx context.Context, r slog.Record) error {
	if r.Level < slog.LevelWarn {
		return h.Handler.Handle(ctx, r)
	}
	// The first release called the reason err in errors and in the warnings with these two codes, and else problem.
	oldKey := "problem"
	if code := codeOf(r); r.Level >= slog.LevelError || code == finding.PortTaken || code == finding.ConfirmationLost {
		oldKey = "err"
	}
	both := r.Clone()
	for a := range r.Attrs {
		switch a.Key {
		case "reason":
			both.AddAttrs(slog.Attr{Key: oldKey, Value: a.Value})
		case "fix":
			both.AddAttrs(slog.Attr{Key: "advice", Value: a.Value})
		}
	}
	return h.Handler.Handle(ctx, both)
}

// WithAttrs implements slog.Handler.
func (h deprecatedKeys) WithAttrs(attrs []slog.Attr) slog.Handler {
	return deprecatedKeys{h.Handler.WithAttrs(attrs)}
}

// WithGroup implements slog.Handler.
func (h deprecatedKeys) WithGroup(name string) slog.Handler {
	return deprecatedKeys{h.Handler.WithGroup(name)}
}
