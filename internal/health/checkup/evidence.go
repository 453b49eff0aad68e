package checkup

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/slot"
)

// checkEvidence reports how well the tables suit a comparison, by which rule retention deletes, and what the audit has
// found.
func (s *inspection) checkEvidence(ctx context.Context) (l finding.List) {
	err := s.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		tables, _, err := rowset.Readable(ctx, conn, s.Slot, *s.state)
		if err != nil {
			return err
		}
		l = append(l, checkRepairOrder(ctx, conn, tables)...)
		l = append(l, checkTimeIndex(ctx, conn, tables)...)
		l = append(l, checkIDDefault(ctx, conn, tables)...)
		if s.state.Slot == nil {
			return nil
		}
		header, err := ledger.Ledger{Conn: conn, Slot: s.Slot.Slot}.Header(ctx, s.state.HadLedger(s.Slot))
		if err != nil && !errors.Is(err, state.ErrUnavailable) {
			return err
		}
		// For events that were stored before a leader wrote receipts, retention can go by the slot's position. distrust
		// is the reason why it may not, from the slot's record or from the ledger.
		_, distrust := s.seen.Continuity(s.Slot)
		distrust = cmp.Or(distrust, header.Distrust())
		switch {
		case header.UnrecordedThrough == 0: // no event was stored before the receipts began
			l.OK("retention_rule", "evidence: a row is deleted only with a message or a receipt")
		case distrust == "":
			l.OK("retention_rule", "slot: until a leader writes receipts, the slot's position counts for messages that are gone")
		default:
			l.OK("retention_rule", "evidence: the slot's position does not count, because %s", distrust)
		}
		l = append(l, s.audit.Findings()...)
		return nil
	})
	if err != nil && !errors.As(err, new(*finding.UnfitError)) { // other checks report that
		l.Unknown("retention_rule", "not checked: %s", slot.Explain(err))
	}
	return l
}

func verifiedText(s *diagnosis.Summary) string {
	if s.VerifiedAt == nil {
		return "nothing yet"
	}
	return "up to " + s.VerifiedAt.Format(time.RFC3339) + ", " + human.Span(max(0, time.Since(*s.VerifiedAt))) + " ago"
}
