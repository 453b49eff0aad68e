// Package dburl reads the PostgreSQL connection string that an application already has, in the dialect of its driver.
//
// It rewrites the string for pgx, which would send every parameter that it does not know to the server, and would take
// a foreign syntax for one such parameter and connect to the default server. No error contains a password.
package dburl

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Parse is pgx.ParseConfig for libpq's two forms, for URLs of ORMs and JDBC, and for Npgsql strings.
func Parse(text string) (*pgx.ConnConfig, error) {
	s, err := split(text)
	if err != nil {
		return nil, err
	}
	if err := s.translate(); err != nil {
		return nil, err
	}
	if s.hasPasswordInAName() {
		return nil, errPasswordInAName
	}
	if err := s.checkFiles(); err != nil {
		return nil, err
	}
	// pgx does not know these parameters, so they are taken out and applied to its result.
	addresses := s.take("hostaddr")
	minTLS := s.take("ssl_min_protocol_version")
	maxTLS := s.take("ssl_max_protocol_version")
	// Without any host name, hostaddr is the host.
	if addresses != "" && !s.hasHost() && s.setting("host", "PGHOST") == "" {
		s.params = append(s.params, param{"host", addresses})
		addresses = ""
	}
	if s.dialect != libpq && !s.hasHost() {
		return nil, fmt.Errorf("the %s connection string names no host", s.dialect)
	}
	config, err := pgx.ParseConfig(s.String())
	if err != nil {
		return nil, s.diagnose(err)
	}
	hosts := append([]*pgconn.FallbackConfig{{Host: config.Host, Port: config.Port, TLSConfig: config.TLSConfig}}, config.Fallbacks...)
	for _, h := range hosts {
		if !strings.HasPrefix(h.Host, "/") && strings.ContainsAny(h.Host, "=;@") {
			return nil, errSyntax // part of a password, which an error of the resolver would show
		}
	}
	if err := errors.Join(pinAddresses(config, hosts, addresses), boundTLS(hosts, minTLS, maxTLS)); err != nil {
		return nil, err
	}
	config.Password = Password(config)
	return config, nil
}

// diagnose names the parameter that pgx rejects, because pgx's own error can quote parts of a password. It leaves out
// one parameter after the other, until the rest can be parsed.
func (s source) diagnose(err error) error {
	if file, ok := errors.AsType[*fs.PathError](err); ok {
		return fmt.Errorf("cannot use a file: %w", file)
	}
	if mode := s.setting("sslmode", "PGSSLMODE"); mode != "" && !slices.Contains(sslModes, mode) {
		return errors.New("sslmode is not one of " + strings.Join(sslModes, ", "))
	}
	for _, p := range s.params {
		if _, err := pgx.ParseConfig(s.without(p.key).String()); err == nil {
			return fmt.Errorf("parameter %s: %s", p.key, adviceOn(p.key))
		}
	}
	// No single parameter is at fault. The environment is, if even a plain string fails, or if the string is empty.
	if _, err := pgx.ParseConfig("host=localhost"); err != nil || s.String() == "" {
		return errors.New("check PGPORT, PGSSLMODE, PGSERVICE and the files they name")
	}
	return errSyntax
}

// without returns a copy of s that lacks a parameter. sslcert and sslkey go together, since pgx refuses either alone.
func (s source) without(key string) source {
	rest := source{base: s.base, params: slices.Clone(s.params)}
	rest.take(key)
	if key == "sslcert" || key == "sslkey" {
		rest.take("sslcert")
		rest.take("sslkey")
	}
	return rest
}

// adviceOn says what is wrong with a parameter that pgx rejects, without its value.
func adviceOn(key string) string {
	const pem = "PEM, saved as UTF-8 without a byte order mark"
	switch key {
	case "sslcert", "sslkey":
		return "want sslcert and sslkey together, as " + pem + "; a CA certificate belongs in sslrootcert"
	case "sslrootcert":
		return "want a certificate as " + pem
	case "service":
		return "want a valid section of the service file, saved as UTF-8 without a byte order mark"
	}
	return "its value is invalid"
}

// pinAddresses implements hostaddr: it replaces the DNS lookup, and the host name still counts for TLS and the
// passfile.
func pinAddresses(config *pgx.ConnConfig, hosts []*pgconn.FallbackConfig, list string) error {
	if list == "" {
		return nil
	}
	var names []string
	for _, h := range hosts {
		if !slices.Contains(names, h.Host) && !strings.HasPrefix(h.Host, "/") {
			names = append(names, h.Host)
		}
	}
	addresses := strings.Split(list, ",")
	for _, address := range addresses {
		if _, err := netip.ParseAddr(address); err != nil || len(addresses) != len(names) {
			return errors.New("parameter hostaddr: want one IP address for each host name")
		}
	}
	lookup := config.LookupFunc
	config.LookupFunc = func(ctx context.Context, host string) ([]string, error) {
		if i := slices.Index(names, host); i >= 0 {
			return []string{addresses[i]}, nil
		}
		return lookup(ctx, host)
	}
	return nil
}

// boundTLS implements ssl_min_protocol_version and ssl_max_protocol_version. It never enables a version before 1.2.
func boundTLS(hosts []*pgconn.FallbackConfig, minTLS, maxTLS string) error {
	versions := map[string]uint16{"": 0, "tlsv1": tls.VersionTLS10, "tlsv1.1": tls.VersionTLS11, "tlsv1.2": tls.VersionTLS12, "tlsv1.3": tls.VersionTLS13}
	low, lowKnown := versions[strings.ToLower(minTLS)]
	high, highKnown := versions[strings.ToLower(maxTLS)]
	if !lowKnown || !highKnown {
		return errors.New("parameters ssl_min_protocol_version and ssl_max_protocol_version: want TLSv1.2 or TLSv1.3")
	}
	for _, h := range hosts {
		if h.TLSConfig != nil {
			h.TLSConfig.MinVersion = max(low, tls.VersionTLS12)
			h.TLSConfig.MaxVersion = high
		}
	}
	return nil
}
