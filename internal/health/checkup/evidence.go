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
// found. commitTimestamps is the server's track_commit_timestamp.
func (s *inspection) checkEvidence(ctx context.Context, commitTimestamps bool) (l finding.List) {
	err := s.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		tables, _, err := rowset.Readable(ctx, conn, s.Slot, *s.state)
		if err != nil {
			return err
		}
		l = append(l, checkRepairOrder(ctx, conn, tables, commitTimestamps)...)
		l = append(l, checkTimeIndex(ctx, conn, tables)...)
		l = append(l, checkIDDefault(ctx, conn, tables)...)
		if s.state.Slot == nil {
			return nil
		}
		header, err := ledger.Ledger{Conn: conn, Slot: s.Slot.Slot}.Header(ctx, s.state.HadLedger(s.Slot))
		if err != nil && !errors.Is(err, state.ErrUnavailable) {
			return err
		}
		l.OK("retention_rule", "%s", s.retentionRule(header))
		l = append(l, s.audit.Findings()...)
		return nil
	})
	if err != nil && !errors.As(err, new(*finding.UnfitError)) { // other checks report why a table cannot be compared
		l.Unknown("retention_rule", "not checked: %s", slot.Explain(err))
	}
	return l
}

// retentionRule names the rule by which retention deletes. For events that were stored before a leader wrote receipts,
// it can go by the slot's position, unless the slot's record or the ledger has a reason to distrust that.
func (s *inspection) retentionRule(header ledger.Header) string {
	_, recordDistrust := s.seen.Continuity(s.Slot)
	distrust := cmp.Or(recordDistrust, header.Distrust())
	switch {
	case header.UnrecordedThrough == 0: // no event was stored before the receipts began
		return "evidence: a row is deleted only with a message or a receipt"
	case distrust == "":
		return "slot: until a leader writes receipts, the slot's position counts for messages that are gone"
	}
	return "evidence: the slot's position does not count, because " + distrust
}

func verifiedText(s *diagnosis.Summary) string {
	if s.VerifiedAt == nil {
		return "nothing yet"
	}
	return "up to " + s.VerifiedAt.Format(time.RFC3339) + ", " + human.Span(max(0, time.Since(*s.VerifiedAt))) + " ago"
}
