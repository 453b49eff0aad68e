package stream

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/synadia-io/orbit.go/natscontext"
)

// DefaultURL is the default NATS server.
const DefaultURL = nats.DefaultURL

// ConnConfig configures a connection to NATS. An empty field is taken from the context, if Context names one, and else
// from the default. Set at most one way to sign in: Creds, Nkey, User, Token or TokenFile. It replaces the one in the
// context. The files are read again for each connection.
type ConnConfig struct {
	URL      string // one server, or several with commas; default DefaultURL
	Creds    string // path of a .creds file
	Nkey     string // path of a file with an nkey seed
	User     string
	Password string
	Token    string
	Context  string // name of a context of the nats CLI, or the absolute path of its file

	PasswordFile string // path of a file with nothing but the password, instead of Password
	TokenFile    string // path of a file with nothing but the token, instead of Token

	TLSCA   string // path of a PEM file with the trusted authorities, instead of the system's
	TLSCert string // path of the client's certificate; needs TLSKey
	TLSKey  string
	// TLSFirst begins with the TLS handshake, for servers with handshake_first.
	TLSFirst bool

	JSDomain    string // JetStream domain; empty: the server's own
	InboxPrefix string // prefix of the subjects for answers; default _INBOX
	Name        string // name of the connection on the server; default relay

	// JSAPIPrefix is the subject under which the account imports another account's JetStream API, instead of JSDomain.
	// Resolve copies it to JSDomain with a final dot, the form in which every domain parameter accepts a prefix.
	JSAPIPrefix string

	// WriteTimeout bounds each write: after that the connection counts as lost. 0: two seconds.
	WriteTimeout time.Duration

	// Dial makes the network connections. Nil: over TCP, or through the SOCKS proxy of the context. Only the simulation
	// sets Dial.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)

	// Only a context sets these.
	socksProxy string
	userJWT    string

	given *ConnConfig // the settings before Resolve read a context or a secret's file; nil if it read none
	peers *peers      // shared by all copies of a resolved configuration
}

// ConfigError is the error of one setting. It never contains a secret.
type ConfigError struct {
	Key    string // name of the setting on the command line, without dashes
	Value  string // empty if it is a secret
	Reason string
}

func (e *ConfigError) Error() string {
	if e.Value == "" {
		return fmt.Sprintf("%s: %s", e.Key, e.Reason)
	}
	return fmt.Sprintf("%s %q: %s", e.Key, e.Value, e.Reason)
}

// Validate joins all errors of the configuration, each a *ConfigError. It reads the files that the configuration names,
// and needs no connection.
func (c ConnConfig) Validate() error {
	_, err := c.Resolve()
	return err
}

// Resolve fills empty fields from the files of the secrets and from the context, and then from the defaults. If the
// result is resolved again, Resolve reads these files again: a password can change. The errors are those of Validate.
func (c ConnConfig) Resolve() (ConnConfig, error) {
	if c.peers == nil {
		c.peers = &peers{}
	}
	c = c.unresolved()
	errs := []error{c.checkSignIn()}
	if c.Context != "" || c.PasswordFile != "" || c.TokenFile != "" {
		given := c
		c.given = &given
	}
	errs = append(errs, c.readSecrets()...)
	errs = append(errs, c.applyContext())
	if c.URL == "" {
		c.URL = DefaultURL
	}
	if c.Name == "" {
		c.Name = "relay"
	}
	errs = append(errs, checkURLs(c.URL), c.checkTLS(),
		checkFile("nats-creds", c.Creds), checkFile("nats-nkey", c.Nkey), checkFile("nats-tls-ca", c.TLSCA),
		checkFile("nats-tls-cert", c.TLSCert), checkFile("nats-tls-key", c.TLSKey),
		c.resolveAPI(), checkInboxes(c.InboxPrefix))
	return c, errors.Join(errs...)
}

// unresolved returns the settings as they were before an earlier Resolve read files for them, so that those are read
// again. It keeps the two fields that a caller may have set since.
func (c ConnConfig) unresolved() ConnConfig {
	if c.given == nil {
		return c
	}
	given := *c.given
	given.WriteTimeout = c.WriteTimeout
	given.Dial = c.Dial
	return given
}

// readSecrets replaces the files of the password and the token by their contents. It returns an error or nil for each.
func (c *ConnConfig) readSecrets() []error {
	passwordErr := readSecret("nats-password-file", c.PasswordFile, &c.Password)
	tokenErr := readSecret("nats-token-file", c.TokenFile, &c.Token)
	c.PasswordFile = ""
	c.TokenFile = ""
	return []error{passwordErr, tokenErr}
}

// applyContext replaces the name of a context of the nats CLI, if there is one, by its settings: see merge.
func (c *ConnConfig) applyContext() error {
	name := c.Context
	if name == "" {
		return nil
	}
	c.Context = ""
	settings, err := readContext(name)
	if err != nil {
		return &ConfigError{Key: "nats-context", Value: name, Reason: err.Error()}
	}
	c.merge(settings)
	return nil
}

// Servers returns URL without secrets, for messages and logs.
func (c ConnConfig) Servers() string {
	if c.URL == "" {
		return DefaultURL
	}
	return RedactURL(c.URL)
}

// RedactURL removes all secrets from a list of NATS URLs. It replaces a URL that it cannot parse.
func RedactURL(s string) string {
	parts := strings.Split(s, ",")
	for i, part := range parts {
		u, err := parseServer(part)
		if err != nil {
			parts[i] = "(an unreadable URL)"
			continue
		}
		u.User = nil
		u.RawQuery = ""
		u.Fragment = ""
		parts[i] = u.String()
	}
	return strings.Join(parts, ",")
}

// merge fills the empty fields from a context of the nats CLI. A way to sign in that is given replaces the context's as
// a whole, and so do a client certificate and a JetStream domain or prefix.
func (c *ConnConfig) merge(s natscontext.Settings) {
	signsIn := c.Creds != "" || c.Nkey != "" || c.User != "" || c.Token != ""
	if signsIn && urlSignsIn(s.URL) {
		s.URL = RedactURL(s.URL) // a user in the URL would replace the given one
	}
	if c.URL == "" {
		c.URL = s.URL
	}
	if !signsIn && !urlSignsIn(c.URL) {
		c.takeSignIn(s)
	}
	if c.JSDomain == "" && c.JSAPIPrefix == "" {
		c.JSDomain = s.JSDomain
		c.JSAPIPrefix = s.JSAPIPrefix
	}
	if c.TLSCert == "" && c.TLSKey == "" {
		c.TLSCert = expandHome(s.Cert)
		c.TLSKey = expandHome(s.Key)
	}
	if c.TLSCA == "" {
		c.TLSCA = expandHome(s.CA)
	}
	if c.InboxPrefix == "" {
		c.InboxPrefix = s.InboxPrefix
	}
	c.TLSFirst = c.TLSFirst || s.TLSFirst
	c.socksProxy = s.SocksProxy
}

// takeSignIn takes the first way to sign in that a context has, in the order of the nats CLI.
func (c *ConnConfig) takeSignIn(s natscontext.Settings) {
	switch {
	case s.User != "":
		c.User, c.Password = s.User, s.Password
	case s.Creds != "":
		c.Creds = expandHome(os.ExpandEnv(s.Creds))
	case s.NKey != "":
		c.Nkey = expandHome(s.NKey)
		c.userJWT = s.UserJwt
	default:
		c.Token = s.Token
	}
}

// checkSignIn returns an error if there are several ways to sign in, or a password that is given twice or has no user.
func (c ConnConfig) checkSignIn() error {
	var given []string
	for _, f := range []struct{ key, value string }{
		{"nats-creds", c.Creds}, {"nats-nkey", c.Nkey}, {"nats-user", c.User}, {"nats-token", c.Token}, {"nats-token-file", c.TokenFile},
	} {
		if f.value != "" {
			given = append(given, f.key)
		}
	}
	var errs []error
	if urlSignsIn(c.URL) && len(given) > 0 {
		errs = append(errs, &ConfigError{Key: given[0], Reason: "give one way to sign in: the URL has a user or a token already"})
	}
	if len(given) > 1 {
		errs = append(errs, &ConfigError{Key: given[1], Reason: "give one way to sign in, not " + strings.Join(given, " and ")})
	}
	switch {
	case c.Password != "" && c.PasswordFile != "":
		errs = append(errs, &ConfigError{Key: "nats-password-file", Reason: "give nats-password or nats-password-file, not both"})
	case c.Password != "" && c.User == "":
		errs = append(errs, &ConfigError{Key: "nats-password", Reason: "a password needs nats-user"})
	case c.PasswordFile != "" && c.User == "":
		errs = append(errs, &ConfigError{Key: "nats-password-file", Reason: "a password needs nats-user"})
	}
	return errors.Join(errs...)
}

func urlSignsIn(list string) bool {
	for part := range strings.SplitSeq(list, ",") {
		if u, err := parseServer(part); err == nil && u.User != nil {
			return true
		}
	}
	return false
}

func (c ConnConfig) checkTLS() error {
	switch {
	case c.TLSCert != "" && c.TLSKey == "":
		return &ConfigError{Key: "nats-tls-cert", Value: c.TLSCert, Reason: "a client certificate needs nats-tls-key"}
	case c.TLSKey != "" && c.TLSCert == "":
		return &ConfigError{Key: "nats-tls-key", Value: c.TLSKey, Reason: "a key needs nats-tls-cert"}
	}
	return nil
}

func checkURLs(list string) error {
	var errs []error
	for part := range strings.SplitSeq(list, ",") {
		if _, err := parseServer(part); err != nil {
			errs = append(errs, &ConfigError{Key: "nats-url", Reason: err.Error()})
		}
	}
	return errors.Join(errs...)
}

// parseServer parses the URL of one server. Its errors quote only the scheme: if a password has unescaped characters,
// any other part can contain a piece of the password.
func parseServer(s string) (*url.URL, error) {
	s = strings.TrimSpace(s)
	if s == "" {
		return nil, errors.New("an empty server URL")
	}
	if !strings.Contains(s, "://") {
		s = "nats://" + s
	}
	u, err := url.Parse(s)
	if err != nil {
		return nil, errors.New("cannot be read as a URL (not shown, it may hold a secret): want nats://user:password@host:4222, " +
			"special characters in user and password percent-encoded")
	}
	if !slices.Contains([]string{"nats", "tls", "ws", "wss"}, u.Scheme) {
		return nil, fmt.Errorf("scheme %q is not one of nats, tls, ws, wss", u.Scheme)
	}
	if u.Hostname() == "" {
		return nil, errors.New("the URL has no host: want nats://host:4222")
	}
	return u, nil
}

func checkToken(key, s string) error {
	if strings.ContainsAny(s, " \t\r\n.*>") {
		return &ConfigError{Key: key, Value: s, Reason: "blanks, dots and wildcards are not allowed"}
	}
	return nil
}
