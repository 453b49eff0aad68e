package reconcile

import (
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
)

func TestUnreadTimelineHistoryFailsOrWarns(t *testing.T) {
	for cause, fails := range map[error]bool{
		io.ErrUnexpectedEOF:            true,
		&pgconn.PgError{Code: "57P03"}: true,  // shutting down
		&pgconn.PgError{Code: "53300"}: false, // max_wal_senders
	} {
		var c Comparison
		var log strings.Builder
		c.errForks = cause
		err := c.LogRollbacks(t.Context(), slog.New(slog.NewTextHandler(&log, nil)))
		if errors.Is(err, cause) != fails || strings.Contains(log.String(), "timeline history") == fails {
			t.Errorf("%v: error %v, log %q", cause, err, log.String())
		}
	}
}
