package balance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/reconcile"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/state"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

const (
	// A slot that is lost this often without a restart or a failover is being dropped on purpose.
	loopRepairs = 10
	loopWindow  = 10 * time.Minute

	mostLag     = time.Minute // of a promoted standby; a server that is further behind counts as a restore or a clone
	hostTimeout = time.Second // after a failover the old primary is often silent
)

// The fixes of the refusals. A manual repair shows its plan and asks, so it may do what an automatic one must not.
const (
	fixRepair  = "relay repair  # shows its plan, and asks"
	fixRestore = "give a clone its own stream; after a restore:\n" + fixRepair
	fixLoop    = "stop what drops or invalidates the slot, then:\n" + fixRepair
	fixRival   = "stop or demote the other primary, then:\nrelay run"
	fixPublish = "relay doctor  # prints the statement that publishes the rows\n" + fixRepair
	fixRemoved = "relay repair  # sends them again; exclude erased events with --only"
	fixUnknown = "relay repair --where true  # also sends the unknown events, which consumers may get twice\n" +
		"or, to abandon them:\nrelay accept && relay repair"
	fixReused = "relay repair  # parks them, and recreates the slot\nthen insert them again with new ids; relay verify names them"
	fixPoison = "relay repair  # parks them, recreates the slot, and prints the statement that corrects a row"
)

func refusal(fix, format string, args ...any) error {
	return &finding.Error{Code: finding.RepairRefused, Err: ErrRefused, Text: fmt.Sprintf(format, args...), Fix: fix}
}

func refuseClone() error {
	return refusal("give a clone its own stream; if this database is to succeed the other one, stop that one's relays, then:\n"+
		"relay repair --take-over",
		"the stream has events of this slot that another server committed while this one was running as a primary: "+
			"this is a clone or a second primary")
}

// asRefusal turns the errors that no retry removes into refusals.
func asRefusal(err error) error {
	if err == nil {
		return nil
	}
	switch f := finding.Of("", err); {
	case errors.Is(err, state.ErrUnavailable), errors.Is(err, stream.ErrNoPermission), errors.Is(err, slot.ErrFailoverVersion),
		reconcile.Unprivileged(err), f.Code == finding.SlotsExhausted, f.Code == finding.TableMissing, f.Code == finding.RoleCannotPublish:
		return &finding.Error{Code: finding.RepairRefused, Err: ErrRefused, Text: f.Text, Fix: cmp.Or(f.Fix, "relay doctor")}
	}
	return err
}

// checkRecord requires that nothing but the slot has changed, and that nobody wants it gone.
func (h *healing) checkRecord() error {
	others := h.state
	others.Slot = nil
	begin, marked := others.Begin(h.Slot)
	switch gap := others.Gap(h.Slot); {
	case !marked:
		return refusal(fixRepair, "nothing records that the slot has existed")
	case begin.Dropped:
		return refusal(fixRepair, "it was dropped with relay slot drop")
	case gap != "":
		return refusal(fixRepair, "%s", gap)
	case others.Unpublished(h.Slot):
		return refusal(fixPublish, "the publication withholds rows")
	case len(h.journal.Healed) >= loopRepairs:
		return refusal(fixLoop, "it was recreated %d times within %s, without a restart or a failover: something keeps dropping or invalidating it "+
			"(under Patroni, see ignore_slots)", len(h.journal.Healed), loopWindow)
	}
	return nil
}

// checkHosts refuses if another host of the URL is a primary, too. A deposed one gets some time to be demoted.
func (h *healing) checkHosts(ctx context.Context) error {
	for began, patience := time.Now(), hostTimeout; ; patience = h.Timeout {
		brief, cancel := context.WithTimeout(ctx, patience)
		hosts, err := h.Hosts(brief)
		cancel()
		rival := slices.IndexFunc(hosts, func(host servers.Host) bool { return isRival(h.state, host) })
		switch {
		case err != nil || rival < 0:
			return err
		case time.Since(began) > 3*h.Timeout:
			return refusal(fixRival, "%s is a primary, too", hosts[rival].Address)
		}
		if err := reconcile.Pause(ctx, hostTimeout); err != nil {
			return err
		}
	}
}

// isRival reports whether a host is another primary, and not just another address of this one.
func isRival(own slot.State, host servers.Host) bool {
	s := host.State
	return host.Writable && (s.SystemID != own.SystemID || s.Timeline != own.Timeline || own.Slot == nil && s.Slot != nil && s.Slot.Active)
}

// checkComparison requires that the database continues the stream's history, and that each undelivered event can be sent.
func (h *healing) checkComparison(ctx context.Context, c *comparison) (d reconcile.Divergence, err error) {
	if err := cmp.Or(c.NoLedger, c.Unreadable); err != nil {
		return d, err
	}
	if d, err = c.Divergence(ctx, time.Second); err != nil {
		return d, err
	}
	ids, err := c.reissue(ctx, h.conn, d)
	if err != nil {
		return d, err
	}
	return d, cmp.Or(judgeDivergence(d, ids), judgeRows(c.report, h.Park || c.parkedAlready()))
}

// parkedAlready reports whether all unstorable events were skipped before.
func (c *comparison) parkedAlready() bool {
	if c.State.Publication == nil {
		return false
	}
	parked := c.State.Publication.Mark().Parked
	return !slices.ContainsFunc(c.unsent, func(id string) bool { return !slices.Contains(parked, id) })
}

func judgeDivergence(d reconcile.Divergence, ids reissue) error {
	switch {
	case d.Events == 0:
	case d.Concurrent:
		return refuseClone()
	case !d.Promoted || d.Span > mostLag:
		return refusal(fixRestore, "the stream has %d events that this database lacks, and no failover explains them: this is a restore or a clone, "+
			"or their rows were deleted", d.Events)
	case ids.possible:
		advance := cmp.Or(ids.advanceSQL, "make sure that no new row gets one of the ids that relay verify --json lists")
		return refusal(advance+"\n"+fixRepair, "the failover has rolled back %d stored events, whose numeric ids can be issued again", d.Events)
	}
	return nil
}

func judgeRows(r *Report, park bool) error {
	switch {
	case r.Removed > 0:
		return refusal(fixRemoved, "the stream has lost %d events that it had stored", r.Removed)
	case r.Count(Unknown) > 0:
		return refusal(fixUnknown, "there is no evidence of whether %d events were stored", r.Count(Unknown))
	case r.Counts[IDReused] > 0:
		return refusal(fixReused, "%d events have the id of another stored event", r.Counts[IDReused])
	case r.Counts[Unstorable] > 0 && !park:
		return refusal(fixPoison, "%d events can never be stored, and --on-poison is halt", r.Counts[Unstorable])
	}
	return nil
}
