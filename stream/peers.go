package stream

import (
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/nats-io/nats.go"
)

// keptPeers is the number of peers above which those that are no longer announced are forgotten. Some are kept because
// a cluster does not announce a server while it restarts.
const keptPeers = 8

// peer is a server of a cluster.
type peer struct {
	address   string // host:port
	seed      string // host:port of the configured server through which it was discovered
	cluster   string
	encrypted bool
}

// peers remembers the servers that a cluster announces. nats.go does so only within a connection, and relay's
// connections never reconnect. It is safe for concurrent use.
type peers struct {
	mu    sync.Mutex
	known []peer // the most recently announced first; replaced, never modified
}

func (p *peers) all() []peer {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.known
}

// watch remembers the servers that the cluster announces to a connection, now and later, so that Dial can try them.
// seed is the configured server through which the connection's server was discovered; it is empty if the connection is
// to a configured server itself.
func (p *peers) watch(nc *nats.Conn, seed string) {
	if seed == "" {
		seed = hostOf(nc.ConnectedUrl())
	}
	_, tlsErr := nc.TLSConnectionState()
	// Each announced server is like this connection: it has the same seed, cluster and encryption.
	like := peer{seed: seed, cluster: nc.ConnectedClusterName(), encrypted: tlsErr == nil}
	if !nc.IsConnected() { // a closed connection may have given empty values above
		return
	}
	learn := func(nc *nats.Conn) { p.add(like, nc.DiscoveredServers()) }
	if nc.DiscoveredServersHandler() == nil {
		nc.SetDiscoveredServersHandler(learn)
	}
	learn(nc)
}

// add puts the servers that a connection has discovered before the known ones, of which it keeps those that fit into
// keptPeers. like has what all the new peers share, which is everything but the address.
func (p *peers) add(like peer, urls []string) {
	var known []peer
	for _, u := range urls {
		like.address = hostOf(u)
		known = append(known, like)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, old := range p.known {
		if len(known) < keptPeers && !slices.ContainsFunc(known, func(k peer) bool { return k.address == old.address }) {
			known = append(known, old)
		}
	}
	p.known = known
}

func hostOf(server string) string {
	u, err := url.Parse(server)
	if err != nil {
		return ""
	}
	return u.Host
}

// url returns the URL for connecting to the peer. It is the URL of the peer's seed, the configured server through which
// it was discovered, with the seed's credentials and adapted to the peer; "" if the seed is no longer in the list
// configured. A peer that is announced by its IP address must have a certificate for the seed's name, as in nats.go.
func (p peer) url(configured string) string {
	for server := range strings.SplitSeq(configured, ",") {
		u, err := parseServer(server)
		if err != nil {
			continue
		}
		isSeed := p.seed == u.Host || strings.HasPrefix(p.seed, u.Host+":") // a configured URL may omit the port
		if !isSeed {
			continue
		}
		host, _, _ := net.SplitHostPort(p.address)
		// Dial connects to the peer's address in any case, so the host in the URL only selects the name for TLS.
		keepsSeedName := net.ParseIP(host) != nil && net.ParseIP(u.Hostname()) == nil
		if !keepsSeedName {
			u.Host = p.address
		}
		if p.encrypted && u.Scheme == "nats" {
			u.Scheme = "tls"
		}
		return u.String()
	}
	return ""
}
