package balance

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/evidence/healing"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// This file collects the facts for package healing, which has the rules.

const hostTimeout = time.Second // after a failover the old primary is often silent

// refuse returns an error if a rule applies.
func refuse(f healing.Facts) error {
	if r := healing.Judge(f); r.Rule != "" {
		return &finding.Error{Code: finding.RepairRefused, Err: ErrRefused, Text: r.Text, Fix: r.Fix}
	}
	return nil
}

// asRefusal turns the errors that no retry removes into refusals.
func asRefusal(err error) error {
	if err == nil {
		return nil
	}
	f := finding.Of("", err)
	switch {
	case errors.Is(err, state.ErrUnavailable),
		errors.Is(err, stream.ErrNoPermission),
		errors.Is(err, slot.ErrFailoverVersion),
		rowset.Unprivileged(err),
		f.Code == finding.SlotsExhausted,
		f.Code == finding.TableMissing,
		f.Code == finding.RoleCannotPublish:
		return refuse(healing.Facts{Lacks: f.Text, LacksFix: cmp.Or(f.Fix, "relay doctor")})
	}
	return err
}

// findSecondPrimary returns another host of the URL that is a primary, too, or "" if there is none. A deposed primary gets
// three times the timeout to be demoted.
func (h *healer) findSecondPrimary(ctx context.Context) (address string, err error) {
	own := reconcile.HistoryFacts(h.state.State, h.Slot)
	began := time.Now()
	patience := hostTimeout
	for {
		brief, cancel := context.WithTimeout(ctx, patience)
		hosts, err := h.OtherHosts(brief, h.conn)
		cancel()
		secondPrimary := slices.IndexFunc(hosts, func(host servers.Host) bool {
			return host.Writable && own.IsSecondPrimary(reconcile.HistoryFacts(host.State, h.Slot))
		})
		switch {
		case err != nil || secondPrimary < 0:
			return "", err
		case time.Since(began) > 3*h.Timeout:
			return hosts[secondPrimary].Address, nil
		}
		if err := servers.Pause(ctx, hostTimeout); err != nil {
			return "", err
		}
		patience = h.Timeout // a rival that has answered once must not be missed because it is slow
	}
}

// refusalFacts returns the facts about the events that the stream has had, and this database has not.
// [reconcile.Inquiry] explains repairing and watch.
func (c *comparison) refusalFacts(
	ctx context.Context, conn *pgx.Conn, repairing bool, watch time.Duration,
) (healing.Facts, reconcile.History, error) {
	h, err := c.History(ctx, reconcile.Inquiry{
		Doubts: c.doubts, Reissued: c.ids.reissued, ReissuedIn: c.ids.reissuedIn, Repairing: repairing, Watch: watch,
	})
	if err != nil {
		return healing.Facts{}, h, err
	}
	ids, err := c.reissue(ctx, conn, h)
	return healing.Facts{
		Concurrent: h.SecondPrimary, RolledBack: h.RolledBack, Restored: h.Restored, Lag: h.Lag,
		Reissue: ids.possible, AdvanceSQL: ids.advanceSQL, RenumberSQL: cmp.Or(ids.renumberSQL, c.report.RenumberSQL),
	}, h, err
}

// parkedAlready reports whether all events that can never be stored were skipped before.
func (c *comparison) parkedAlready() bool {
	if c.State.Publication == nil {
		return false
	}
	parked := c.State.Publication.Mark().Parked
	return !slices.ContainsFunc(c.unsent, func(id string) bool { return !slices.Contains(parked, id) })
}
