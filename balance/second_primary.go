package balance

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/limits"
	"github.com/relay/relay/internal/servers"
)

// hostTimeout bounds the login to another host, because after a failover the old primary is often silent.
const hostTimeout = time.Second

// findSecondPrimary returns another host of the URL that is a primary, too, or "" if there is none. A deposed
// primary gets three times the timeout to be demoted.
func (h *healer) findSecondPrimary(ctx context.Context) (address string, err error) {
	own := reconcile.HistoryFacts(h.state.State, h.Slot)
	began := time.Now()
	for foundBefore := false; ; foundBefore = true {
		hosts, err := h.askOtherHosts(ctx, foundBefore)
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
	}
}

// askOtherHosts inspects the other hosts of the URL. A primary must not be missed because it is busy. So a host that
// has accepted the login gets the whole timeout for its answer. It gets that for the login, too, if this repair or the
// relay's last survey of the hosts has found two primaries. The usual limits of a login and a question still apply.
func (h *healer) askOtherHosts(ctx context.Context, foundBefore bool) ([]servers.Host, error) {
	loginLimit := cmp.Or(limits.Of(ctx).Precedence, hostTimeout)
	if foundBefore || len(servers.JudgeHosts(h.Config.Config)) > 0 {
		loginLimit = max(loginLimit, h.Timeout)
	}
	ctx, cancel := context.WithTimeout(ctx, loginLimit+h.Timeout)
	defer cancel()
	login, cancelLogin := context.WithTimeout(ctx, loginLimit)
	defer cancelLogin()
	return servers.OtherHostsWithin(ctx, login, h.Config.Config, h.conn)
}
