package checkup

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/human"
	"github.com/relay/relay/internal/reconcile"
	"github.com/relay/relay/internal/state"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// healing has the facts by which the automatic repair would decide after a failover.
type healing struct {
	usesState, readsRows bool
	gap                  string
	numericIDs           bool
	consumes             bool // the stream removes a message once it is consumed or superseded
	maxAge               time.Duration
}

// predict answers whether --on-slot-lost repair would recreate the slot. The first three causes always refuse. The others
// depend on what the failover loses.
func (h healing) predict() string {
	switch {
	case !h.usesState:
		return "no: the role cannot use relay_state"
	case !h.readsRows:
		return "no: the role cannot read every row"
	case h.gap != "":
		return "no, until relay repair has closed the gap: " + h.gap
	}
	var unless []string
	if h.numericIDs {
		unless = append(unless, "the ids of rolled-back events can be issued again")
	}
	if h.consumes {
		unless = append(unless, "it loses the receipt of a consumed event")
	} else if h.maxAge > 0 {
		unless = append(unless, "it loses receipts and lasts longer than max_age, "+human.Span(h.maxAge))
	}
	if len(unless) == 0 {
		return "yes"
	}
	return "yes, unless " + strings.Join(unless, ", or ")
}

// judgeHealing only informs: the automatic repair is optional, and other checks warn of each cause.
func (s *snapshot) judgeHealing(ctx context.Context) (l finding.List) {
	const about = "failover_repair"
	of := s.stream
	if s.state.Slot == nil || of == nil {
		return nil
	}
	h := healing{gap: s.state.Gap(s.Slot), consumes: of.Retention != "limits" || of.MaxMsgsPerSubject > 0, maxAge: of.MaxAge}
	err := s.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		access, err := state.CheckAccess(ctx, conn)
		if err != nil {
			return err
		}
		tables, skipped, err := reconcile.Readable(ctx, conn, s.Slot, *s.state)
		h.usesState, h.readsRows = access.Write, err == nil && reconcile.Hidden(skipped) == nil
		h.numericIDs = slices.ContainsFunc(tables, hasNumericID)
		if errors.As(err, new(*finding.UnfitError)) {
			return nil
		}
		return err
	})
	if err != nil {
		l.Unknown(about, "not checked: %s", slot.Explain(err))
	} else {
		l.OK(about, "would --on-slot-lost repair heal a failover? %s", h.predict())
	}
	return l
}

func hasNumericID(t reconcile.Table) bool {
	id := t.Catalog.Column(t.Layout.Column(outbox.ColumnID))
	return id != nil && slices.Contains([]string{"smallint", "integer", "bigint", "numeric"}, cmp.Or(id.Base, id.Type))
}
