package sandbox

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"
)

func templateIn(t *testing.T, cache string) *Postgres {
	t.Helper()
	template, err := cachedTemplate(t.Context(), cache, PostgresConfig{Logger: Logger(t)})
	Require(t, err)
	t.Cleanup(func() { _ = template.Close() })
	return template
}

// startFrom starts a server on a copy of the template, as a test program does.
func startFrom(t *testing.T, template *Postgres) *Postgres {
	t.Helper()
	ts := &templates{byMajor: map[int]*Postgres{0: template}}
	pg, err := ts.start(t.Context(), PostgresConfig{Logger: Logger(t)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = pg.Close() })
	return pg
}

func TestTemplateIsKeptForLaterPrograms(t *testing.T) {
	t.Parallel()
	Long(t)
	cache := t.TempDir()
	interrupted := filepath.Join(cache, folderPrefix+strconv.Itoa(endedPID(t))+"-draft")
	if err := os.Mkdir(interrupted, 0o700); err != nil {
		t.Fatal(err)
	}
	first := templateIn(t, cache)
	if err := first.keepAt(t.Context(), filepath.Join(cache, first.templateName())); err == nil {
		t.Error("a program that came second has replaced the template")
	}
	for _, template := range []*Postgres{first, templateIn(t, cache)} {
		if err := template.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if entries, err := os.ReadDir(cache); err != nil || len(entries) != 1 {
		t.Errorf("the cache has %v, want only the template: %v", entries, err)
	}

	pg := startFrom(t, templateIn(t, cache))
	if pg.Password() != first.Password() {
		t.Error("initdb has run again")
	}
	var statisticsAreNew, checkpointIsNew bool
	err := Connect(t, pg.URL("postgres")).QueryRow(t.Context(), `SELECT
		pg_stat_get_bgwriter_stat_reset_time() >= pg_postmaster_start_time(),
		checkpoint_time >= date_trunc('second', pg_postmaster_start_time()) FROM pg_control_checkpoint()`).
		Scan(&statisticsAreNew, &checkpointIsNew)
	if err != nil || !statisticsAreNew || !checkpointIsNew {
		t.Errorf("new statistics: %t, new checkpoint: %t, want both: %v", statisticsAreNew, checkpointIsNew, err)
	}
}

func TestTemplateNeedsNoCache(t *testing.T) {
	t.Parallel()
	Long(t)
	pg := startFrom(t, templateIn(t, filepath.Join(os.DevNull, "cache")))
	Connect(t, pg.URL("postgres"))
}

func TestTemplateNameHasTheTimeZone(t *testing.T) {
	var p Postgres
	t.Setenv("TZ", "UTC")
	inUTC := p.templateName()
	t.Setenv("TZ", "Asia/Tokyo")
	if p.templateName() == inUTC {
		t.Errorf("both zones have the template %s", inUTC)
	}
}
