package checkup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/relay/relay/internal/health/monitor"
	"github.com/relay/relay/internal/limits"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/slot"
)

// leaderTimeout limits the question to the leader.
const leaderTimeout = 2 * time.Second

// Relay is the address of the leader.
type Relay struct {
	URL   *url.URL // nil: nowhere
	Given bool     // by the operator; otherwise it is the local port, on which another program may answer
}

// errNotLeader means that a relay answers but does not hold the slot.
var errNotLeader = errors.New("does not hold the slot")

// ask asks the leader for its status. It recognizes the leader by the process and the start of the session that holds
// the slot, not by the name of the slot alone: a relay of another database can use the same name. Any other relay's
// status comes with errNotLeader.
func (r Relay) ask(ctx context.Context, held *slot.Slot) (*monitor.Self, error) {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(limits.Of(ctx).Glance, leaderTimeout))
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, r.URL.JoinPath("status").String(), http.NoBody)
	if err != nil {
		return nil, err
	}
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return nil, fmt.Errorf("cannot ask the relay at %s: %w", r.name(), err)
	}
	defer func() { _ = response.Body.Close() }()
	var status monitor.Self
	const most = 1 << 20
	err = json.NewDecoder(io.LimitReader(response.Body, most)).Decode(&status)
	isRelay := err == nil && status.State != "" && response.StatusCode == http.StatusOK
	if !isRelay {
		return nil, fmt.Errorf("%s does not answer as a relay does: %s", r.name(), response.Status)
	}
	if !r.holds(&status, held) {
		return &status, fmt.Errorf("the relay at %s %w: it is in state %s, for the slot %q", r.name(), errNotLeader, status.State,
			status.Slot)
	}
	return &status, nil
}

// holds reports whether the relay that has answered with status is the holder of the slot: it leads, and its walsender
// is the one that PostgreSQL shows in held. A pid alone can recur on another server, so the session's start must match,
// too. PostgreSQL can hide the start from the relay's role or from this command's; then the relay is trusted only if
// the operator has given its address.
func (r Relay) holds(status *monitor.Self, held *slot.Slot) bool {
	state := pump.State(status.State)
	leading := (&pump.Status{State: state}).Leading() || status.DecodingSince != nil // also while its session starts
	samePID := status.Holder != nil && held.ActivePID != nil && status.Holder.PID == *held.ActivePID
	if !leading || status.Slot != held.Name || !samePID {
		return false
	}
	startHidden := held.Holder == nil || held.Holder.Since == nil || status.Holder.Since == nil
	if startHidden {
		return r.Given
	}
	return held.Holder.Since.Equal(*status.Holder.Since)
}

// standsBy reports whether a relay is a standby of the slot's holder. status is nil if no relay has answered. A standby
// that sees another holder is one of a namesake, in another cluster. One that sees none cannot reach PostgreSQL, or has
// not polled it since the takeover.
func standsBy(status *monitor.Self, held *slot.Slot) bool {
	if status == nil || pump.State(status.State) != pump.StateStandby || status.Slot != held.Name {
		return false
	}
	return status.Holder == nil || held.ActivePID != nil && status.Holder.PID == *held.ActivePID
}

// name returns the address without a password.
func (r Relay) name() string { return r.URL.Redacted() }
