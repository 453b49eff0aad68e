package monitor

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
)

// startPort serves a relay's probes and figures at an address until the test ends.
func startPort(t *testing.T, listen string) (address string) {
	t.Helper()
	log := sandbox.Logger(t)
	p, err := OpenPort(t.Context(), listen, false, log)
	if err != nil {
		t.Fatal(err)
	}
	if address = listen; p.listener != nil {
		address = p.listener.Addr().String()
	}
	m := New(Facts{}, log)
	t.Cleanup(m.Watch(t.Context(), &told{turned: time.Now()}, nil))
	t.Cleanup(p.Serve(t.Context(), m.Handler()))
	return address
}

// get asks over a new connection, as a probe does.
func get(t *testing.T, address, path, host string) (*http.Response, error) {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+address+path, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	request.Host = host
	response, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: sandbox.Stretch(3 * time.Second)}).Do(request)
	if err == nil {
		_ = response.Body.Close()
	}
	return response, err
}

// Whoever keeps connections open, silent or after an answer, keeps no probe out, and does not cost the relay its files.
func TestPortWithManyIdleClients(t *testing.T) {
	t.Parallel()
	address := startPort(t, "127.0.0.1:0")
	const clients = 5 * portConnections
	var open sync.WaitGroup
	t.Cleanup(open.Wait) // runs last: the connections are closed then
	closed := make(chan struct{}, clients)
	for i := range clients {
		conn, err := (&net.Dialer{}).DialContext(t.Context(), "tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		if i%2 == 0 {
			_, _ = fmt.Fprintf(conn, "GET /livez HTTP/1.1\r\nHost: %s\r\n\r\n", address) // the relay may have closed it
		}
		open.Go(func() {
			_, _ = io.Copy(io.Discard, conn)
			closed <- struct{}{}
		})
	}
	began := time.Now()
	response, err := get(t, address, "/livez", "")
	if err != nil || response.StatusCode != http.StatusOK {
		t.Fatalf("a probe beside %d idle clients: %v, %v", clients, response, err)
	}
	t.Logf("answered in %s", time.Since(began))
	sandbox.WaitFor(t, 4*time.Second, "most idle connections are closed before their time is over", func() (bool, error) {
		return len(closed) >= clients-portConnections, nil
	})
}

// A page of the internet that gives this host's address a name of its own gets probes and metrics only.
func TestPortAnswersToItsOwnNamesOnly(t *testing.T) {
	t.Parallel()
	address := startPort(t, "127.0.0.1:0")
	for host, want := range map[string]int{
		"": http.StatusOK, "localhost": http.StatusOK, "LOCALHOST:9464": http.StatusOK, "[::1]:9464": http.StatusOK, "127.0.0.1": http.StatusOK,
		"evil.example": http.StatusForbidden, "evil.example:9464": http.StatusForbidden, "localhost.evil.example": http.StatusForbidden,
		"127.0.0.1.evil.example": http.StatusForbidden,
	} {
		for path, want := range map[string]int{"/livez": http.StatusOK, "/metrics": http.StatusOK, "/status": want, "/runbook": want} {
			response, err := get(t, address, path, host)
			if err != nil {
				t.Fatal(err)
			}
			if response.StatusCode != want || response.Header.Get("X-Content-Type-Options") != "nosniff" {
				t.Errorf("%s for host %q: %d %v, want %d", path, host, response.StatusCode, response.Header, want)
			}
		}
	}
}

// The default port may be another relay's for a while. It is taken when that one has ended.
func TestPortThatWasTaken(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	reserved, err := sandbox.FreeAddr(t.Context()) // anybody could take an ephemeral port before the next try
	if err != nil {
		t.Fatal(err)
	}
	other, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", reserved)
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	var log bytes.Buffer
	p, err := OpenPort(t.Context(), other.Addr().String(), false, slog.New(slog.NewTextHandler(&log, nil)))
	if err != nil || p.listener != nil || !strings.Contains(log.String(), "the default port is taken, trying again") {
		t.Fatalf("%v, %v, %s", p, err, log.String())
	}
	address := startPort(t, other.Addr().String())
	if err := other.Close(); err != nil {
		t.Fatal(err)
	}
	sandbox.WaitFor(t, 3*portRetry, "the relay answers at the port", func() (bool, error) {
		response, err := get(t, address, "/livez", "")
		return err == nil && response.StatusCode == http.StatusOK, nil
	})
}
