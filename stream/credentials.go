package stream

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"github.com/relay/relay/internal/text/typed"
)

// keyOption returns the option that signs in with the nkey seed file or the credentials file: with a user JWT if there
// is one, else with the bare nkey. It reads the file itself, because the library's readers fail at a BOM or a trailing
// blank.
func (c ConnConfig) keyOption() (nats.Option, error) {
	path := cmp.Or(c.Nkey, c.Creds)
	text, err := typed.ReadLines(path)
	if err != nil {
		return nil, err
	}
	pair, err := nkeys.ParseDecoratedUserNKey(text)
	if err != nil {
		return nil, fmt.Errorf("read the seed in %s: %w", path, err)
	}
	jwt := c.userJWT  // a context of the nats CLI can have a JWT beside its seed file
	if c.Nkey == "" { // a credentials file has its own JWT
		// Without a JWT block the parser returns the whole text, and the seed would be sent to the server.
		if jwt, err = nkeys.ParseDecoratedJWT(text); err != nil || jwt == string(text) {
			return nil, fmt.Errorf("%s has no user JWT: a bare seed belongs in --nats-nkey", path)
		}
	}
	if jwt != "" {
		return nats.UserJWT(func() (string, error) { return jwt, nil }, pair.Sign), nil
	}
	public, err := pair.PublicKey()
	return nats.Nkey(public, pair.Sign), err
}

// tlsOption loads the client certificate and the CA, of which at least one is configured.
func (c ConnConfig) tlsOption() nats.Option {
	var (
		client nats.TLSCertHandler
		roots  nats.RootCAsHandler
	)
	if c.TLSCert != "" {
		client = func() (tls.Certificate, error) {
			cert, badCert := typed.ReadLines(c.TLSCert)
			key, badKey := typed.ReadLines(c.TLSKey)
			pair, badPair := tls.X509KeyPair(cert, key)
			if err := cmp.Or(badCert, badKey, badPair); err != nil {
				return pair, fmt.Errorf("%w: %s and %s: %w", nats.ErrTLS, c.TLSCert, c.TLSKey, err)
			}
			return pair, nil
		}
	}
	if c.TLSCA != "" {
		roots = func() (*x509.CertPool, error) {
			pool := x509.NewCertPool()
			if text, err := typed.ReadLines(c.TLSCA); !pool.AppendCertsFromPEM(text) {
				return nil, fmt.Errorf("%w: %s: %w", nats.ErrTLS, c.TLSCA, cmp.Or(err, errors.New("no PEM certificate")))
			}
			return pool, nil
		}
	}
	return nats.ClientTLSConfig(client, roots)
}

// loginFix returns the advice for a refused login: check the file, the context of the nats CLI or the flags from which
// the credentials came. It adds a hint if the secret seems to have stray characters.
func (c ConnConfig) loginFix() string {
	fix := signInFix
	// given has the settings before Resolve replaced the files and the context by their contents.
	given := cmp.Or(c.given, &c)
	givenLogin := given.User != "" || given.Token != "" || urlSignsIn(given.URL) // it replaces the context's login
	if file := cmp.Or(c.Creds, c.Nkey, given.PasswordFile, given.TokenFile); file != "" {
		fix = "check the credentials in " + file
	} else if given.Context != "" && !givenLogin {
		fix = "check the credentials in the context " + given.Context
	}
	if flaw := typed.Stray(cmp.Or(c.Password, c.Token)); flaw != "" {
		fix += ": the secret " + flaw + ", and is sent as it is"
	}
	return fix
}
