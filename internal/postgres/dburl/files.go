package dburl

import (
	"cmp"
	"fmt"
	"os"
	"strings"

	"github.com/relay/relay/internal/text/typed"
)

// checkFiles refuses a service file, certificate, key or passfile that is too large, before pgx reads it whole.
func (s source) checkFiles() error {
	check := func(key, path string) error {
		if err := typed.CheckSize(path); err != nil {
			return fmt.Errorf("parameter %s: %w", key, err)
		}
		return nil
	}
	if name, path := s.service(); name != "" { // first, since it can name the others
		if err := check("servicefile", path); err != nil {
			return err
		}
	}
	for _, f := range []struct{ key, variable, fallback string }{
		{"sslrootcert", "PGSSLROOTCERT", ".postgresql/root.crt"},
		{"sslcert", "PGSSLCERT", ".postgresql/postgresql.crt"},
		{"sslkey", "PGSSLKEY", ".postgresql/postgresql.key"},
	} {
		if err := check(f.key, cmp.Or(s.setting(f.key, f.variable), inHome(f.fallback))); err != nil {
			return err
		}
	}
	if s.hasPassword() {
		return nil
	}
	return check("passfile", cmp.Or(s.setting("passfile", "PGPASSFILE"), inHome(".pgpass")))
}

// service returns the name of the service, "" if there is none, and the path of its file.
func (s source) service() (name, path string) {
	name, _ = s.get("service")
	path, _ = s.get("servicefile")
	return cmp.Or(name, os.Getenv("PGSERVICE")), cmp.Or(path, os.Getenv("PGSERVICEFILE"), inHome(".pg_service.conf"))
}

// hasPassword reports whether the password is given, so that no passfile is read.
func (s source) hasPassword() bool {
	_, inURL, _ := strings.Cut(strings.TrimSuffix(s.part("user"), "@"), ":")
	return inURL != "" || s.setting("password", "PGPASSWORD") != ""
}
