package inboxdb

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"reflect"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// credentials rereads the passfile and the CA of a database URL, which pgx reads only when it parses the URL. It is
// safe for concurrent use.
type credentials struct {
	parsed *pgx.ConnConfig // at the start, before ConfigurePool
	roots  *x509.CertPool  // a copy, since ConfigurePool can add to the original
	log    *slog.Logger
}

func newCredentials(parsed *pgx.ConnConfig, log *slog.Logger) credentials {
	c := credentials{parsed: parsed.Copy(), log: log}
	if secure := verifying(parsed); secure != nil {
		c.roots = secure.RootCAs.Clone()
	}
	return c
}

// reread gives a new connection the present password and CA, by parsing the database URL again, which reads the files
// that it names. A password or CA that differs from that of the start was set by ConfigurePool, and stays. If a file
// cannot be read, its content at the start applies: a program may have deleted it since.
func (c credentials) reread(conn *pgx.ConnConfig) {
	fresh, err := pgx.ParseConfig(c.parsed.ConnString())
	if err != nil {
		c.log.Warn("a file that DatabaseURL names cannot be read, so this connection has the settings of the start",
			"reason", redactedError{err})
		return
	}
	if conn.Password == c.parsed.Password && sameLogin(fresh, c.parsed) {
		conn.Password = cmp.Or(fresh.Password, conn.Password)
	}
	renewed := verifying(fresh)
	if renewed == nil || c.roots == nil {
		return
	}
	for _, host := range attempts(conn) {
		if host.TLSConfig != nil && c.roots.Equal(host.TLSConfig.RootCAs) {
			renewRoots(host.TLSConfig, renewed)
		}
	}
}

// sameLogin reports whether a password of a is meant for b. A service file may have come to name another server or
// role.
func sameLogin(a, b *pgx.ConnConfig) bool {
	return a.Host == b.Host && a.Port == b.Port && a.User == b.User
}

// renewRoots changes secure in place, because pgx finds the client certificate by that pointer. With sslmode=verify-ca,
// the CA is also inside a function of pgx.
func renewRoots(secure, renewed *tls.Config) {
	secure.RootCAs = renewed.RootCAs
	// A function with other code than that of pgx comes from ConfigurePool, and stays.
	present := reflect.ValueOf(secure.VerifyPeerCertificate).Pointer()
	ofPgx := reflect.ValueOf(renewed.VerifyPeerCertificate).Pointer()
	if present == ofPgx {
		secure.VerifyPeerCertificate = renewed.VerifyPeerCertificate
	}
}

// verifying returns TLS settings that have the CA of sslrootcert, or nil. All hosts of a URL have the same CA.
func verifying(c *pgx.ConnConfig) *tls.Config {
	for _, host := range attempts(c) {
		if host.TLSConfig != nil && host.TLSConfig.RootCAs != nil {
			return host.TLSConfig
		}
	}
	return nil
}

// attempts returns all that pgx tries, in its order: with sslmode=prefer, each host twice.
func attempts(c *pgx.ConnConfig) []*pgconn.FallbackConfig {
	return append([]*pgconn.FallbackConfig{{Host: c.Host, Port: c.Port, TLSConfig: c.TLSConfig}}, c.Fallbacks...)
}
