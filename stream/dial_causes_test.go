package stream

import (
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
)

// Only a host that does not exist sends the operator to the URL.
func TestFixOfAFailedConnectionSuitsItsCause(t *testing.T) {
	t.Parallel()
	lookup := func(cause net.DNSError) error { return &net.OpError{Op: "dial", Err: &cause} }
	for name, c := range map[string]struct {
		err error
		fix string
	}{
		"unknown host":        {lookup(net.DNSError{IsNotFound: true}), "check the host in --nats-url"},
		"silent DNS server":   {lookup(net.DNSError{IsTimeout: true}), "DNS servers"},
		"failing DNS server":  {lookup(net.DNSError{IsTemporary: true}), "DNS servers"},
		"refused certificate": {&net.OpError{Op: "remote error", Err: errors.New("tls: bad certificate")}, "--nats-tls-cert"},
		"full account":        {nats.ErrMaxAccountConnectionsExceeded, "limit of connections"},
	} {
		explained, ok := errors.AsType[*finding.Error](ConnConfig{}.explain(c.err, nil, time.Second))
		if !ok || !strings.Contains(explained.Fix, c.fix) {
			t.Errorf("%s: %#v, want a fix with %q", name, explained, c.fix)
		}
	}
}

func TestServerAtItsLimitOfConnections(t *testing.T) {
	t.Parallel()
	full, err := server.NewServer(&server.Options{Host: "127.0.0.1", Port: server.RANDOM_PORT, MaxConn: 1, NoSigs: true})
	if err != nil {
		t.Fatal(err)
	}
	full.Start()
	defer full.Shutdown()
	if !full.ReadyForConnections(sandbox.Patience) {
		t.Fatal("the server does not start")
	}
	config := ConnConfig{URL: full.ClientURL()}
	first, err := Dial(sandbox.Patient(t), config)
	if err != nil {
		t.Fatal(err)
	}
	defer first.Close()

	_, err = Dial(sandbox.Patient(t), config)
	if explained, ok := errors.AsType[*finding.Error](err); !ok || !strings.Contains(explained.Fix, "limit of connections") {
		t.Errorf("got %#v", err)
	}
}
