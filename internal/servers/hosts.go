package servers

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/internal/postgres/dburl"
	"github.com/relay/relay/slot"
)

// Host is the answer of one host of the database URL.
type Host struct {
	Address  string     // host:port
	Err      error      // the host could not be asked, and the fields below are zero
	Writable bool       // neither in recovery nor read-only by default
	State    slot.State // State.Slot is nil if the host has no slot of that name

	unreached bool // the login has failed without any response from a server
}

// unreached reports whether a login has failed without a response from a server.
func unreached(err error) bool { return err != nil && !errors.As(err, new(*pgconn.PgError)) }

// Hosts inspects all hosts of the database URL at once, whatever its target_session_attrs, and returns them in its
// order. A silent host delays the answer by the connect timeout, or until ctx ends.
func (s Config) Hosts(ctx context.Context) ([]Host, error) { return s.hostsExcept(ctx, ctx, address{}) }

// OtherHosts is Hosts without the host of conn.
func (s Config) OtherHosts(ctx context.Context, conn *pgx.Conn) ([]Host, error) {
	return OtherHostsWithin(ctx, ctx, s, conn)
}

// OtherHostsWithin is [Config.OtherHosts] with a context of its own for the logins, so that a silent host is given up
// sooner than a busy one.
func OtherHostsWithin(ctx, login context.Context, s Config, conn *pgx.Conn) ([]Host, error) {
	all, err := s.parsed()
	if err != nil {
		return nil, err
	}
	if len(addresses(all)) == 1 { // BeforeConnect may have given it another name
		return nil, nil
	}
	return s.hostsExcept(ctx, login, addresses(conn.Config())[0])
}

func (s Config) hostsExcept(ctx, login context.Context, known address) ([]Host, error) {
	all, err := s.reparse(ctx)
	if err != nil {
		return nil, err
	}
	list := slices.DeleteFunc(addresses(all), func(at address) bool { return at == known })
	return s.inspectHosts(ctx, login, all, list), nil
}

// inspectHosts inspects the listed hosts at once. login limits the connecting, and ctx the whole, so that a silent host
// is given up sooner than one that has answered.
func (s Config) inspectHosts(ctx, login context.Context, all *pgx.ConnConfig, list []address) []Host {
	hosts := make([]Host, len(list))
	var asking sync.WaitGroup
	for i, at := range list {
		asking.Go(func() {
			config := narrow(all, at)
			config.ValidateConnect = nil // target_session_attrs must not refuse a standby
			h := &hosts[i]
			h.Address = at.String()
			conn, err := s.dial(login, config)
			h.Err = err
			h.unreached = unreached(err)
			if err != nil {
				return
			}
			defer HangUp(ctx, conn)
			ctx, cancel := context.WithTimeout(ctx, QuestionTimeout)
			defer cancel()
			h.State, h.Err = slot.Inspect(ctx, conn, s.Slot)
			h.Writable = h.Err == nil && roleOf(conn) == writable
		})
	}
	asking.Wait()
	return hosts
}

// address is one host of the database URL.
type address struct {
	host string
	port uint16
}

func (a address) String() string {
	if strings.HasPrefix(a.host, "/") {
		return fmt.Sprintf("%s:%d", a.host, a.port)
	}
	return net.JoinHostPort(a.host, strconv.Itoa(int(a.port)))
}

// attempts returns all that the driver would try: with sslmode=prefer, each host twice.
func attempts(c *pgx.ConnConfig) []*pgconn.FallbackConfig {
	return append([]*pgconn.FallbackConfig{{Host: c.Host, Port: c.Port, TLSConfig: c.TLSConfig}}, c.Fallbacks...)
}

func addresses(c *pgx.ConnConfig) (list []address) {
	for _, f := range attempts(c) {
		if at := (address{f.Host, f.Port}); !slices.Contains(list, at) {
			list = append(list, at)
		}
	}
	return list
}

// narrow returns a copy of the settings for all hosts that connects only to one of them.
func narrow(all *pgx.ConnConfig, to address) *pgx.ConnConfig {
	c := all.Copy()
	// The driver may make several attempts at one host: with sslmode=prefer, one with TLS and one without.
	ownAttempts := slices.DeleteFunc(attempts(c), func(f *pgconn.FallbackConfig) bool {
		return to != address{f.Host, f.Port}
	})
	c.Host = to.host
	c.Port = to.port
	c.TLSConfig = ownAttempts[0].TLSConfig
	c.Fallbacks = ownAttempts[1:]
	c.Password = dburl.Password(c) // the driver has looked up the first host only
	return c
}
