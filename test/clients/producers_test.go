package clients

import (
	"net/url"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
)

func TestProducersInPython(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	producer := python(t, "testdata/producers.py", integrations+"ordering_sqlalchemy.py", integrations+"ordering_django.py")
	for _, orm := range []string{"SQLAlchemy", "Django"} {
		onSite(t, orm, producer, func(s *site) { writesItsEvents(s, orm) })
	}
}

func TestProducersInTypeScript(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	producer := typescript(t, "testdata/producers.mts",
		integrations+"ordering_prisma.mts", integrations+"ordering_drizzle.mts", integrations+"schema.prisma")
	for _, orm := range []string{"Prisma", "Drizzle"} {
		onSite(t, orm, producer, func(s *site) { writesItsEvents(s, orm) })
	}
}

// writesItsEvents runs a producer as a role that has only the checklist's grant on the outbox.
func writesItsEvents(s *site, orm string) {
	role := sandbox.Name(s.T)
	checklist := reference.Checklist(s.T, reference.Names{"SCHEMA": "public", "TABLE": "outbox", "APP_ROLE": role})
	s.MustDo("outbox", "create")
	s.Exec(`CREATE ROLE ` + role + ` LOGIN PASSWORD 'secret'`)
	s.Exec(regexp.MustCompile(`(?m)^GRANT INSERT.*`).FindString(checklist))
	login, err := url.Parse(s.Database)
	s.Must(err)
	login.User = url.UserPassword(role, "secret")

	harness.Execute(s.T, filepath.Dir(s.service.script), "env", "ORM="+orm, "DATABASE_URL="+login.String(),
		s.service.interpreter, s.service.script)
	s.expectRows(`SELECT concat_ws(' ', topic, aggregate_id, payload) FROM outbox ORDER BY created_at`,
		`object order-1 {"text": "it's 100 %s"}`, `array order-1 [1, "two"]`)
}
