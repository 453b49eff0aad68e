package sandbox

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"net/url"
	"os"
	"time"

	"github.com/nats-io/nats-server/v2/server"
)

// Certificate makes a self-signed certificate for the address of all sandbox servers. Clients need authority,
// the same certificate as PEM text.
func Certificate() (cert tls.Certificate, authority []byte, err error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return cert, nil, err
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "relay sandbox"}, NotAfter: time.Now().Add(24 * time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
		IPAddresses: []net.IP{net.ParseIP(loopback)}, DNSNames: []string{"localhost"},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		return cert, nil, err
	}
	authority = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, authority, nil
}

// keyPair returns a new [Certificate] and its key, as PEM text.
func keyPair() (certificate, key []byte, err error) {
	cert, certificate, err := Certificate()
	if err != nil {
		return nil, nil, fmt.Errorf("make a certificate: %w", err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(cert.PrivateKey)
	if err != nil {
		return nil, nil, err
	}
	return certificate, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), nil
}

// WriteKeyPair writes a new [Certificate] and its key into one file, which clients can also take as their authority.
func WriteKeyPair(path string) error {
	certificate, key, err := keyPair()
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(certificate, key...), 0o600)
}

// encryptNATS makes a server demand TLS, with a file of [WriteKeyPair].
func encryptNATS(opts *server.Options, path string) error {
	config, err := server.GenTLSConfig(&server.TLSConfigOpts{CertFile: path, KeyFile: path, CaFile: path})
	if err != nil {
		return err
	}
	config.RootCAs = config.ClientCAs // a node is also the client of the other nodes
	opts.TLSConfig = config
	opts.Cluster.TLSConfig = config
	opts.Cluster.TLSTimeout = opts.TLSTimeout
	return nil
}

const (
	certificateFile = "server.crt"
	keyFile         = "server.key"
)

// encrypt makes the server's certificate and returns the settings that enable TLS.
func (p *Postgres) encrypt() (map[string]string, error) {
	authority, key, err := keyPair()
	if err != nil {
		return nil, err
	}
	if err := os.WriteFile(p.folder.join(certificateFile), authority, 0o644); err != nil { //nolint:gosec // it is public
		return nil, err
	}
	path := p.folder.join(keyFile)
	if err := os.WriteFile(path, key, 0o600); err != nil {
		return nil, err
	}
	return map[string]string{"ssl": "on", "ssl_cert_file": p.folder.join(certificateFile), "ssl_key_file": path}, p.acc.own(path)
}

// RenewCertificate gives the server a certificate of another authority, and replaces the file that [Postgres.URLWithTLS] names.
func (p *Postgres) RenewCertificate(ctx context.Context) error {
	if _, err := p.encrypt(); err != nil {
		return err
	}
	return p.Set(ctx, "ssl", "on") // which reloads the files
}

// URLWithTLS is like [Postgres.URL], but clients connect over TLS and verify the server's certificate. The
// server needs [PostgresConfig.TLS].
func (p *Postgres) URLWithTLS(database string) string {
	query := url.Values{"sslmode": {"verify-full"}, "sslrootcert": {p.folder.join(certificateFile)}}
	return p.url(database, query)
}
