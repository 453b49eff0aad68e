package dburl

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/relay/relay/internal/text/typed"
)

func TestEveryFileHasTheSizeLimit(t *testing.T) {
	large, service := filepath.Join(t.TempDir(), "large"), filepath.Join(t.TempDir(), "service")
	for path, text := range map[string]string{large: strings.Repeat("\n", typed.MaxFileBytes+1), service: "[shop]\nsslrootcert=" + large} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	refused := func(query, key string) {
		t.Helper()
		_, err := Parse("postgres://u@h/d?sslmode=verify-ca&" + query)
		if err == nil || !strings.Contains(err.Error(), "parameter "+key) || !strings.Contains(err.Error(), "limit of 4 MiB") {
			t.Errorf("%s: %v", query, err)
		}
	}
	for _, key := range []string{"sslrootcert", "sslcert", "sslkey", "passfile"} {
		refused(key+"="+large, key)
	}
	refused("service=shop&servicefile="+large, "servicefile")
	refused("service=shop&servicefile="+service, "sslrootcert")
	if _, err := Parse("postgres://u:secret@h/d?passfile=" + large); err != nil {
		t.Errorf("a passfile that is not read: %v", err)
	}
	t.Setenv("PGSSLROOTCERT", large)
	refused("", "sslrootcert")
}
