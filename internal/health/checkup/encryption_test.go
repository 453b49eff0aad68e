package checkup

import (
	"crypto/tls"
	"crypto/x509"
	"strings"
	"testing"

	"github.com/relay/relay/finding"
)

// A connection in plain text is a warning unless it stays on this machine.
func TestEncryption(t *testing.T) {
	t.Parallel()
	verified := &tls.ConnectionState{Version: tls.VersionTLS13, VerifiedChains: [][]*x509.Certificate{{}}}
	for _, c := range []struct {
		state  *tls.ConnectionState
		remote string
		level  finding.Level
		says   string
	}{
		{verified, "10.0.0.1:5432", finding.OK, "encrypted, TLS 1.3, verified"},
		{&tls.ConnectionState{Version: tls.VersionTLS12}, "10.0.0.1:5432", finding.OK, "encrypted, TLS 1.2; the server's name is not verified"},
		{nil, "10.0.0.1:5432", finding.Warn, "not encrypted"},
		{nil, "[2001:db8::1]:4222", finding.Warn, "not encrypted"},
		{nil, "127.0.0.1:5432", finding.OK, "on this machine"},
		{nil, "[::1]:4222", finding.OK, "on this machine"},
		{nil, "/run/postgresql/.s.PGSQL.5432", finding.OK, "on this machine"},
		{nil, "@", finding.OK, "on this machine"},
	} {
		f := encryption(c.state, c.remote, "do it")
		if f.Level != c.level || !strings.Contains(f.Text, c.says) || (f.Code == finding.NotEncrypted) != (f.Level == finding.Warn) ||
			(f.Fix != "") != (f.Level == finding.Warn) {
			t.Errorf("%s: %+v", c.remote, f)
		}
	}
}
