package manual

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
)

// siteNodes are the host names of the shipped configuration. Each node has the file NAME.conf.
var siteNodes = []string{"n1", "n2", "n3"}

// startBrokers runs the shipped configuration three times. Its users include the files that step 2 writes for the page's own names.
func (s *tlsSite) startBrokers() {
	s.t.Helper()
	shipped, err := os.ReadFile("../../deploy/nats/nats-server.conf")
	s.must(err)
	page := reference.ManualPage(s.t, "production.md")
	entries := s.paste(reference.BlockWith(s.t, page, "STREAM_BYTES="), reference.BlockWith(s.t, page, "permissions:"))
	for entry := range strings.Lines(entries) {
		harness.Says(s.t, "nats-server.conf", string(shipped), entry)
	}
	s.issueNATSCertificate()

	routes := map[string]string{}
	for _, node := range siteNodes {
		routes[node] = s.freeAddr()
	}
	for _, node := range siteNodes {
		listen := s.freeAddr()
		s.writeFile(node+".conf", string(shipped))
		s.adaptNode(node, listen, routes)
		s.startBroker(node)
		// The TypeScript client can verify only a host name.
		s.natsAddrs = append(s.natsAddrs, strings.Replace(listen, "127.0.0.1", "localhost", 1))
	}
	harness.AwaitCluster(s.t, s.natsURL("admin"), nats.RootCAs(s.natsCA))
	s.checkLogins()
}

// checkLogins checks that the system account answers its user, and that a client needs a login beside that account.
func (s *tlsSite) checkLogins() {
	s.t.Helper()
	secure := []nats.Option{nats.RootCAs(s.natsCA), nats.Timeout(sandbox.Patience)}
	anonymous, err := nats.Connect("tls://"+s.natsAddrs[0], secure...)
	if !errors.Is(err, nats.ErrAuthorization) {
		anonymous.Close()
		s.t.Fatalf("a client without a login: %v", err)
	}
	sys, err := nats.Connect(s.natsURL("sys"), secure...)
	s.must(err)
	defer sys.Close()
	_, err = sys.Request("$SYS.REQ.SERVER.PING", nil, sandbox.Patience)
	s.must(err)
}

// adaptNode puts in the hosts, files, sizes and passwords, as the page says.
func (s *tlsSite) adaptNode(node, listen string, routes map[string]string) {
	s.t.Helper()
	file := node + ".conf"
	s.edit(file, "server_name: n1", "server_name: "+node)
	s.edit(file, "0.0.0.0:4222", listen)
	s.edit(file, "0.0.0.0:6222", routes[node])
	for host, route := range routes {
		s.edit(file, host+":6222", route)
	}
	s.edit(file, "/etc/nats", s.dir)
	s.edit(file, "/var/lib/nats", s.t.TempDir())
	s.edit(file, "400GB", "1GB")
	s.expectEachPlaceholderToFail(s.readFile(file))
	s.edit(file, "$ROUTE_PASSWORD", `"another"`)
	s.edit(file, "ROUTE_PASSWORD", "another")
	s.writeFile(file, passwordPlaceholder.ReplaceAllString(s.readFile(file), filledPassword))
	s.edit(file, "tls {", "tls {timeout: 60") // on a busy machine, a handshake can outlast the default
}

// passwordPlaceholder matches a login's placeholder, also one in quotes, which a server would take for the password.
var passwordPlaceholder = regexp.MustCompile(`password: ["$]\w*PASSWORD"?`)

const filledPassword = `password: "secret"`

// expectEachPlaceholderToFail fills in all passwords of a configuration but one, and demands that a server refuses it.
func (s *tlsSite) expectEachPlaceholderToFail(config string) {
	s.t.Helper()
	placeholders := passwordPlaceholder.FindAllStringIndex(config, -1)
	if logins := strings.Count(config, "password: "); len(placeholders) != logins {
		s.t.Fatalf("%d of %d logins have a placeholder", len(placeholders), logins)
	}
	fill := func(part string) string { return passwordPlaceholder.ReplaceAllString(part, filledPassword) }
	for _, at := range placeholders {
		overlooked := config[at[0]:at[1]]
		s.writeFile("overlooked.conf", fill(config[:at[0]])+overlooked+fill(config[at[1]:]))
		_, err := server.ProcessConfigFile(filepath.Join(s.dir, "overlooked.conf"))
		if !strings.Contains(fmt.Sprint(err), "_PASSWORD") {
			s.t.Errorf("a server must refuse %s: %v", overlooked, err)
		}
	}
}

func (s *tlsSite) startBroker(node string) {
	s.t.Helper()
	options, err := server.ProcessConfigFile(filepath.Join(s.dir, node+".conf"))
	s.must(err)
	if routes := options.Cluster; routes.TLSConfig == nil || routes.Password == "" || !routes.NoAdvertise {
		s.t.Fatalf("the routes of %s lack TLS, a login or no_advertise", node)
	}
	options.NoSigs = true
	options.NoLog = true
	broker, err := server.NewServer(options)
	s.must(err)
	broker.Start()
	s.t.Cleanup(broker.Shutdown)
	if !broker.ReadyForConnections(sandbox.Stretch(harness.Limit)) {
		s.t.Fatalf("%s has not started", node)
	}
	s.brokers = append(s.brokers, broker)
}

// issueNATSCertificate writes the certificate of a private authority, and the certificate and key that it gives to the nodes.
func (s *tlsSite) issueNATSCertificate() {
	s.t.Helper()
	authority, authorityPEM, err := sandbox.Certificate()
	s.must(err)
	issuer, err := x509.ParseCertificate(authority.Certificate[0])
	s.must(err)
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	s.must(err)
	template := &x509.Certificate{
		Subject:     pkix.Name{CommonName: "NATS"},
		NotAfter:    time.Now().Add(24 * time.Hour),
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		DNSNames:    []string{"localhost"},
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	certificate, err := x509.CreateCertificate(rand.Reader, template, issuer, &key.PublicKey, authority.PrivateKey)
	s.must(err)
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	s.must(err)
	s.writeFile("ca.crt", string(authorityPEM))
	s.writeFile("server.crt", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate})))
	s.writeFile("server.key", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER})))
	s.natsCA = filepath.Join(s.dir, "ca.crt")
}

// addNATSUsers adds those of step 2's entries that are new, each with the password "secret", and reloads the servers.
func (s *tlsSite) addNATSUsers(entries string) {
	s.t.Helper()
	for i, node := range siteNodes {
		file := node + ".conf"
		for entry := range strings.Lines(passwordPlaceholder.ReplaceAllString(entries, filledPassword)) {
			if !strings.Contains(s.readFile(file), entry) {
				s.edit(file, "users: [\n", "users: [\n"+entry)
			}
		}
		s.must(s.brokers[i].Reload())
	}
}

func (s *tlsSite) natsURL(user string) string {
	return fmt.Sprintf("tls://%s:secret@%s", user, s.natsAddrs[0])
}

// remoteJetStream is a JetStream that relay and the consumer reach as a domain.
type remoteJetStream struct {
	domain string
	// start takes the configuration of the checklist's users, and returns the address at which they connect.
	start func(t *testing.T, users string) (addr string)
}
