package retention

import (
	"context"
	"errors"
	"net"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/slot"
)

func TestComparisonNeverConnectsToTheDefaultDatabase(t *testing.T) {
	defaults := map[string]string{"one host": t.TempDir(), "several hosts": t.TempDir() + "," + t.TempDir()}
	for name, hosts := range defaults {
		t.Run(name, func(t *testing.T) {
			t.Setenv("PGHOST", hosts)
			cfg := new(pruner).names()
			refuse := cfg.BeforeConnect
			if refuse == nil {
				t.Fatal("nothing keeps a comparison from connecting to libpq's default database")
			}
			// Should the refusal fail, the test still dials nothing.
			cfg.BeforeConnect = func(ctx context.Context, config *pgx.ConnConfig) error {
				config.DialFunc = func(_ context.Context, _, address string) (net.Conn, error) {
					t.Errorf("the comparison dials %s", address)
					return nil, net.ErrClosed
				}
				return refuse(ctx, config)
			}

			err := cfg.WithPostgres(t.Context(), func(context.Context, *pgx.Conn) error { return nil })
			if !errors.Is(err, errNoAddress) {
				t.Errorf("WithPostgres: got %v, want %v", err, errNoAddress)
			}
			if _, err := cfg.DatabaseFor(t.Context()); !errors.Is(err, errNoAddress) {
				t.Errorf("DatabaseFor: got %v, want %v", err, errNoAddress)
			}
		})
	}
}

// A stream of the same name in another domain would be the wrong evidence.
func TestComparisonGetsTheNamesOfThePass(t *testing.T) {
	p := pruner{Config: Config{Slot: slot.Config{Slot: "slot"}, Stream: "stream", JSDomain: "domain"}}
	if got := p.names(); got.Slot.Slot != "slot" || got.Stream != "stream" || got.NATS.JSDomain != "domain" {
		t.Errorf("the comparison gets %+v", got)
	}
}

// The first verdict on an id decides for all its rows (I10).
func TestWeakestVerdictOnAnIDComesFirst(t *testing.T) {
	ofNextID := reconcile.Verdict{Kind: verdict.Missing}
	ofNextID.Key[len(ofNextID.Key)-1] = 1
	ordered := []reconcile.Verdict{
		{Kind: verdict.Pending}, {Kind: verdict.Presumed, Unproved: true}, {Kind: verdict.Stored}, ofNextID,
	}
	for i, first := range ordered {
		for _, later := range ordered[i+1:] {
			if byIDWeakestFirst(first, later) >= 0 || byIDWeakestFirst(later, first) <= 0 {
				t.Errorf("%+v does not precede %+v", first, later)
			}
		}
	}
}
