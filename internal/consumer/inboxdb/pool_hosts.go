package inboxdb

import (
	"context"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// silenceLasts is how long an address that did not answer is tried last. Afterwards the URL's order applies again.
const silenceLasts = time.Minute

// silentHosts remembers the addresses that did not answer. pgx tries one host after the other, so each new connection
// would wait for a dead one. No address is skipped, so a host that comes back is found at once. It is safe for
// concurrent use.
type silentHosts struct {
	mu    sync.Mutex
	noted silences
}

// silences has the time at which an address last did not answer.
type silences map[string]time.Time

func (s *silentHosts) note(address string, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.noted == nil {
		s.noted = silences{}
	}
	s.noted[address] = now
}

// recent forgets the old silences, and returns the others.
func (s *silentHosts) recent(now time.Time) silences {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.noted, func(_ string, at time.Time) bool { return now.Sub(at) > silenceLasts })
	return maps.Clone(s.noted)
}

// watch wraps the DialFunc of a connection. If an address leaves a login or a cancel request unanswered for the connect
// timeout, the wrapper records it as silent, and closes the socket to end the wait. pgx would wait 15 s for a cancel
// request, during which the broken connection keeps its place in the pool.
func (s *silentHosts) watch(conn *pgx.ConnConfig) {
	dial := conn.DialFunc
	limit := conn.ConnectTimeout
	conn.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		// pgx gives the context of a login or a cancel request a deadline, and cancels it when that exchange is over.
		// So a context that lasts until the limit means that the address has not answered.
		if _, bounded := ctx.Deadline(); !bounded || limit <= 0 {
			return dial(ctx, network, address)
		}
		ctx, cancel := context.WithTimeout(ctx, limit)
		deadline, _ := ctx.Deadline()
		socket, err := dial(ctx, network, address)
		noteIfSilent := func() {
			cancel()
			if endedInTime := time.Now().Before(deadline); endedInTime {
				return
			}
			s.note(address, deadline)
			if err == nil {
				_ = socket.Close()
			}
		}
		if err != nil {
			noteIfSilent()
			return nil, err
		}
		context.AfterFunc(ctx, noteIfSilent)
		return socket, nil
	}
}

// postpone moves the silent hosts of one connection to the end, and likewise the silent addresses of a host name. The
// one that was silent most recently comes last.
func (s silences) postpone(ctx context.Context, conn *pgx.ConnConfig) {
	if len(s) == 0 {
		return
	}
	hosts := attempts(conn)
	lookup := conn.LookupFunc
	resolved, silentAt := s.resolve(ctx, hosts, lookup)
	slices.SortStableFunc(hosts, func(a, b *pgconn.FallbackConfig) int { return silentAt[a].Compare(silentAt[b]) })
	conn.Host = hosts[0].Host
	conn.Port = hosts[0].Port
	conn.TLSConfig = hosts[0].TLSConfig
	conn.Fallbacks = hosts[1:]
	conn.LookupFunc = func(ctx context.Context, host string) ([]string, error) {
		if ips := resolved[host]; len(ips) > 0 {
			return ips, nil
		}
		return lookup(ctx, host)
	}
}

// resolve returns the addresses of each host name, with the silent ones last, and when the best address of each host
// was last silent. That time is zero if it was not, or if the name cannot be resolved.
func (s silences) resolve(
	ctx context.Context, hosts []*pgconn.FallbackConfig, lookup pgconn.LookupFunc,
) (resolved map[string][]string, silentAt map[*pgconn.FallbackConfig]time.Time) {
	resolved = map[string][]string{}
	silentAt = map[*pgconn.FallbackConfig]time.Time{}
	for _, host := range hosts {
		network, path := pgconn.NetworkAddress(host.Host, host.Port)
		if network == "unix" {
			silentAt[host] = s[path]
			continue
		}
		if _, asked := resolved[host.Host]; !asked {
			resolved[host.Host], _ = lookup(ctx, host.Host) // pgx asks again, and reports the error
		}
		if ips := resolved[host.Host]; len(ips) > 0 {
			bySilence := func(a, b string) int { return s.of(a, host.Port).Compare(s.of(b, host.Port)) }
			ips = slices.SortedStableFunc(slices.Values(ips), bySilence)
			resolved[host.Host] = ips
			silentAt[host] = s.of(ips[0], host.Port)
		}
	}
	return resolved, silentAt
}

// of takes a result of a LookupFunc, which may have a port of its own. It returns the zero time for an address that was
// not silent.
func (s silences) of(ip string, port uint16) time.Time {
	if at, hasPort := s[ip]; hasPort {
		return at
	}
	return s[net.JoinHostPort(ip, strconv.Itoa(int(port)))]
}
