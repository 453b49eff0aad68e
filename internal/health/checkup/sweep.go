package checkup

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/audit"
	"github.com/relay/relay/internal/text/human"
)

// sweepReport is how far a sweep in slices has come.
type sweepReport struct {
	BeganAt   time.Time `json:"began_at"`
	Rows      uint64    `json:"rows"`       // compared so far, newest first
	Percent   int       `json:"percent"`    // an estimate, by PostgreSQL's statistics
	SendsLate bool      `json:"sends_late"` // it follows an automatic repair, and sends the rows that were never stored
}

// askSweep returns nil unless a sweep in slices is under way.
func askSweep(ctx context.Context, conn *pgx.Conn, slot string) (*sweepReport, error) {
	p, err := audit.LoadProgress(ctx, conn, slot)
	if p == nil || err != nil {
		return nil, err
	}
	return &sweepReport{BeganAt: p.Origin.At.UTC(), Rows: p.Rows, Percent: p.Percent(), SendsLate: p.Origin.Duty != 0}, nil
}

func sweepText(s *sweepReport) string {
	text := fmt.Sprintf("about %d %% done, %s rows in %s", s.Percent, human.Count(s.Rows), human.Span(max(0, time.Since(s.BeganAt))))
	if s.SendsLate {
		text += ", completing a repair"
	}
	return text
}
