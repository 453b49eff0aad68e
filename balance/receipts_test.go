package balance_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// From its question on, the repair can open no further connection.
func TestRepairGivesUpReceiptsThatItCannotWrite(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w, r := withMissingEvents(t, harness.Config{})
	var log bytes.Buffer
	r.Log = slog.New(slog.NewTextHandler(&log, nil))
	var refusing atomic.Bool
	errRefused := errors.New("no further connection")
	r.BeforeConnect = func(context.Context, *pgx.ConnConfig) error {
		if refusing.Load() {
			return errRefused
		}
		return nil
	}
	r.Agree = func(balance.Plan) (bool, error) {
		refusing.Store(true)
		return true, nil
	}
	ctx, cancel := context.WithTimeout(sandbox.Patient(t), sandbox.Stretch(90*time.Second))
	defer cancel()
	if _, _, err := r.Run(ctx); !errors.Is(err, errRefused) || w.Count() != 2 { // of the comparison that follows
		t.Errorf("%d events are stored: %v", w.Count(), err)
	}
	if !strings.Contains(log.String(), "the receipts of the repair's last events are not written") {
		t.Errorf("the log:\n%s", &log)
	}
}

func TestFailedConnectionWithOnlyADatabaseURL(t *testing.T) {
	t.Parallel()
	var cfg balance.Config
	cfg.DatabaseURL = "postgres://app:secret@db.invalid/shop"
	text := cfg.ConnectError(context.Canceled).Error()
	if !strings.Contains(text, "db.invalid:5432/shop") || strings.Contains(text, "secret") {
		t.Error(text)
	}
}
