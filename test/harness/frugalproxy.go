package harness

import (
	"bufio"
	"encoding/binary"
	"io"
	"maps"
	"net"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
)

// FrugalProxy forwards only the startup parameters that Neon's proxy does. It returns the URL through it, and counts the logins.
// The server's messages pass through edits.
func FrugalProxy(t *testing.T, database string, edits ...func(message []byte) []byte) (through string, logins *atomic.Int64) {
	t.Helper()
	u, err := url.Parse(database)
	if err != nil {
		t.Fatal(err)
	}
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	target, logins := u.Host, &atomic.Int64{}
	forward := func(client net.Conn) {
		defer func() { _ = client.Close() }()
		first, _ := pgproto3.NewBackend(client, client).ReceiveStartupMessage()
		startup, ok := first.(*pgproto3.StartupMessage)
		server, err := new(net.Dialer).DialContext(t.Context(), "tcp", target)
		if err != nil {
			return
		}
		defer func() { _ = server.Close() }()
		if !ok {
			return
		}
		logins.Add(1)
		maps.DeleteFunc(startup.Parameters, func(name, _ string) bool {
			return !slices.Contains([]string{"user", "database", "application_name", "replication", "options"}, name)
		})
		message, _ := startup.Encode(nil)
		_, _ = server.Write(message) // a failure shows as a closed connection
		var copying sync.WaitGroup
		copying.Go(func() {
			_, _ = io.Copy(server, client)
			_ = server.Close()
		})
		copyMessages(client, server, edits)
		_ = client.Close()
		copying.Wait()
	}
	var all sync.WaitGroup
	all.Go(func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			all.Go(func() { forward(client) })
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		all.Wait()
	})
	u.Host = listener.Addr().String()
	return u.String(), logins
}

// copyMessages forwards a server's messages until either side fails.
func copyMessages(client io.Writer, server io.Reader, edits []func([]byte) []byte) {
	for from := bufio.NewReader(server); ; {
		header, err := from.Peek(5)
		if err != nil {
			return
		}
		message := make([]byte, 1+binary.BigEndian.Uint32(header[1:]))
		if _, err := io.ReadFull(from, message); err != nil {
			return
		}
		for _, edit := range edits {
			message = edit(message)
		}
		if _, err := client.Write(message); err != nil {
			return
		}
	}
}
