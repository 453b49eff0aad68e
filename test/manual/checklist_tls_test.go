package manual

import (
	"bufio"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// The sandbox's servers listen on loopback, where doctor asks for no TLS. So here it reaches them at another address.
func TestDoctorFindsOmittedTLS(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	host := newOutsideHost(t)
	p := prepareByChecklist(t, checklist{})
	p.startRelays()

	p.setenv("DATABASE_URL", "postgres://relay:secret@"+host.forward(p.pg.Addr(), plainText)+"/shop")
	p.setenv("NATS_URL", "nats://relay:secret@"+host.forward(p.broker.Addr(), plainText))
	found := p.doctorFinds("warn not_encrypted, warn not_encrypted")
	harness.Says(t, "the finding on PostgreSQL", found[0].Text+found[0].Fix, "service mesh", "sslmode=verify-full and sslrootcert")
	harness.Says(t, "the finding on NATS", found[1].Text+found[1].Fix, "service mesh", "tls://", "--nats-tls-ca")

	p.setenv("DATABASE_URL", "postgres://relay:secret@"+host.forward(p.pg.Addr(), host.postgresTLS)+
		"/shop?sslmode=verify-full&sslrootcert="+host.authority)
	p.setenv("NATS_URL", "tls://relay:secret@"+host.forward(p.broker.Addr(), host.natsTLS))
	p.setenv("NATS_CA", host.authority)
	p.doctorFinds("")
	if report := p.succeeds("relay doctor --production"); strings.Count(report, "TLS 1.3, verified") != 2 {
		t.Error("doctor does not show two verified connections")
	}
}

// outsideHost is an address of this machine that is not loopback, with a certificate for it.
type outsideHost struct {
	t         *testing.T
	ip        net.IP
	tls       *tls.Config
	authority string // the file of the certificate
}

func newOutsideHost(t *testing.T) *outsideHost {
	t.Helper()
	must := (&guide{t: t}).must
	h := &outsideHost{t: t, ip: outsideAddress(t), authority: filepath.Join(t.TempDir(), "ca.crt")}
	public, private, err := ed25519.GenerateKey(rand.Reader)
	must(err)
	template := &x509.Certificate{NotAfter: time.Now().Add(24 * time.Hour), IPAddresses: []net.IP{h.ip}}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	must(err)
	must(os.WriteFile(h.authority, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600))
	h.tls = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}}}
	return h
}

func outsideAddress(t *testing.T) net.IP {
	t.Helper()
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		t.Fatal(err)
	}
	for _, address := range addresses {
		if network, is := address.(*net.IPNet); is && network.IP.To4() != nil && network.IP.IsGlobalUnicast() {
			return network.IP
		}
	}
	t.Skip("this machine has no IPv4 address but loopback")
	return nil
}

// greeting begins a forwarded connection, and returns the client's side of it from then on.
type greeting func(client, server net.Conn) (net.Conn, error)

func plainText(client, _ net.Conn) (net.Conn, error) { return client, nil }

// postgresTLS accepts the client's SSLRequest in the server's place.
func (h *outsideHost) postgresTLS(client, _ net.Conn) (net.Conn, error) {
	const sslRequestBytes = 8
	if _, err := io.CopyN(io.Discard, client, sslRequestBytes); err != nil {
		return nil, err
	}
	_, err := io.WriteString(client, "S")
	return tls.Server(client, h.tls), err
}

// natsTLS passes the server's INFO on as that of a server which requires TLS. Nothing follows INFO before CONNECT.
func (h *outsideHost) natsTLS(client, server net.Conn) (net.Conn, error) {
	info, err := bufio.NewReader(server).ReadString('\n')
	if err != nil {
		return nil, err
	}
	_, err = io.WriteString(client, strings.Replace(info, "{", `{"tls_required":true,`, 1))
	return tls.Server(client, h.tls), err
}

// forward listens at the host's address until the test ends, and returns that address with its port.
func (h *outsideHost) forward(target string, greet greeting) string {
	h.t.Helper()
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: h.ip})
	if err != nil {
		h.t.Fatal(err)
	}
	var running sync.WaitGroup
	h.t.Cleanup(func() {
		_ = listener.Close()
		running.Wait()
	})
	running.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			running.Go(func() { h.serve(client, target, greet) })
		}
	})
	return listener.Addr().String()
}

// serve forwards one connection, unless it comes from another machine. The client notices any failure.
func (h *outsideHost) serve(client net.Conn, target string, greet greeting) {
	defer client.Close()
	defer context.AfterFunc(h.t.Context(), func() { _ = client.Close() })()
	if from, _, _ := net.SplitHostPort(client.RemoteAddr().String()); from != h.ip.String() {
		return
	}
	var dialer net.Dialer
	server, err := dialer.DialContext(h.t.Context(), "tcp", target)
	if err != nil {
		return
	}
	defer server.Close()
	greeted, err := greet(client, server)
	if err != nil {
		return
	}
	var answers sync.WaitGroup
	answers.Go(func() {
		_, _ = io.Copy(greeted, server)
		_ = greeted.Close()
	})
	_, _ = io.Copy(server, greeted)
	_ = server.Close()
	answers.Wait()
}
