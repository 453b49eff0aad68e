package clients

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

// withLibrary returns the variable that gives a Python replica a library which .ci/run has installed apart, because it
// would disturb the other tests.
func withLibrary(t *testing.T, requirement string) string {
	t.Helper()
	folder := filepath.Join(filepath.Dir(sandbox.Python(t)), "..", "apart", requirement)
	if _, err := os.Stat(folder); err != nil {
		end := t.Skipf
		if os.Getenv("CI") == "true" {
			end = t.Fatalf
		}
		end("no %s (bash .ci/run lint installs it): %v", requirement, err)
	}
	return "PYTHONPATH=" + folder
}

func TestOldestSQLAlchemy(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	oldest := withLibrary(t, "sqlalchemy==2.0.16")
	s := newSite(t, python(t, "testdata/orms.py"))
	s.replica(oldest)
	keepsWhatIsCommitted(s, outcomes{"nests": takesEffect, "reads after the commit": takesEffect, "uses its bind": takesEffect})
}

func TestFastMailParserIsRefused(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	parser := withLibrary(t, "fast-mail-parser==0.10.0")
	s := newSite(t, python(t, "testdata/service.py"))
	s.publish("waiting")
	s.expectRefusal("fast-mail-parser", parser)
}

// The real pg-native needs a compiler and libpq's headers. pg only constructs this one, and serve must stop there.
func TestPgNativeIsRefused(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newSite(t, typescript(t, "testdata/service.mts"))
	modules := t.TempDir()
	s.Must(os.WriteFile(filepath.Join(modules, "pg-native.js"), []byte("module.exports = class {};"), 0o600))
	s.publish("waiting")
	s.expectRefusal("pg-native is not supported", "NODE_PG_FORCE_NATIVE=1", "NODE_PATH="+modules)
}
