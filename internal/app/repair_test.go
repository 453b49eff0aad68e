package app

import (
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/finding"
)

// After a migration, a repair compares again, and can ask a second time.
func TestStoppedRepairTellsWhatItHasSent(t *testing.T) {
	t.Parallel()
	for _, cause := range []error{
		errDeclined,
		errors.New("another stream"),
		errors.Join(errors.New("one line"), errors.New("another line")),
		&pgconn.PgError{Code: "57P01", Message: "terminating connection"},
		&finding.Error{Err: balance.ErrRefused, Text: "this is a clone"},
	} {
		err := repairError(common{}, &balance.StoppedError{Sent: 2, Of: 5, Err: cause})
		if strings.Count(err.Error(), "2 of 5 missing events were sent") != 1 {
			t.Errorf("after %q: %v", cause, err)
		}
	}
}
