package clients

import (
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

func TestBesideAnApplicationsAdapters(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	service := python(t, "testdata/settings.py")
	onSite(t, "one at a time", service, func(s *site) { applicationsSettings(s, 1, "LATIN1") })
	onSite(t, "four at once", service, func(s *site) { applicationsSettings(s, 4, "LATIN1") })
	onSite(t, "SJIS", service, func(s *site) { applicationsSettings(s, 4, "SJIS") })
}

func TestBesideAnApplicationsParsers(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	service := typescript(t, "testdata/settings.mts")
	onSite(t, "one at a time", service, func(s *site) { applicationsSettings(s, 1, "UTF8") }) // pg knows no other
	onSite(t, "four at once", service, func(s *site) { applicationsSettings(s, 4, "UTF8") })
}

// applicationsSettings sends each kind of the package's statements, with text that the connection's encoding lacks.
// The handler demands its application's own adapters, and records the encoding.
func applicationsSettings(s *site, concurrency int, encoding string) {
	const subject, aggregate = "outbox.łódź.placed", `Łódź ソ\'😀`
	s.concurrency = concurrency
	s.Exec(inbox.DDL())
	s.Exec(`INSERT INTO processed_events VALUES ('shipping', 'old', now() - interval '2 years')`)
	s.Exec(`ALTER DATABASE ` + fixture.Ident(s.Conn.Config().Database) + ` SET client_encoding = ` + encoding)
	stream := s.Stream().CachedInfo().Config
	stream.MaxAge = time.Hour
	_, err := s.JS.UpdateStream(s.T.Context(), stream)
	s.Must(err)
	for _, e := range [][2]string{{"Ł1", "works"}, {"Ł2", "is permanent"}, {"Ł1", "works"}, {"Ł3", "works"}} {
		m := event(e[1])
		m.Subject = subject
		m.Header = nats.Header{
			outbox.HeaderMsgID: {e[0]}, outbox.HeaderAggregateID: {aggregate}, outbox.HeaderPosition: {"orders@1 0/1 0"},
		}
		s.publishMsg(m)
	}
	env := []string{
		"SUBJECTS=" + subject,
		"DATABASE_URL= " + s.Database + "\r\n", "NATS_URL= nats://shipping:secret@" + s.NATSProxy.Addr() + "\r\n",
	}
	replica := s.replica(env...)
	s.expectEffects("Ł1", "Ł3")
	s.awaitLog(replica, "pruned 1 ids")
	s.expectRows(`SELECT event_id FROM inbox_dead WHERE reason LIKE '%5 € are missing'`, "Ł2")
	s.retryAll()
	s.expectRows(`SELECT event_id FROM inbox_dead WHERE reason LIKE '%5 € are missing' AND attempts = 2`, "Ł2")
	s.expectLines(replica, "cannot ", 0)
	s.Must(replica.Kill())

	s.replica(append(env, cured)...)
	s.retryAll()
	seen := func(payload string) string { return strings.Join([]string{subject, aggregate, payload, encoding}, " ") }
	s.expectRows(`SELECT seen FROM effects ORDER BY n`, seen("works"), seen("works"), seen("is permanent"))
	s.expectRows(`SELECT event_id FROM processed_events ORDER BY 1`, "Ł1", "Ł2", "Ł3")
	s.expectRows(`SELECT history #>> '{filters,-1,subjects,0}' FROM inbox_consumers`, subject)
}

// useEncoding moves the service to a database with another encoding. The test itself goes on in UTF8.
func (s *site) useEncoding(encoding string) {
	pg := s.useOwnPostgres(nil)
	s.Exec(`CREATE DATABASE legacy TEMPLATE template0 LOCALE 'C' ENCODING ` + encoding)
	s.useDatabase(pg.URL("legacy"))
	s.Exec(ownTables)
	s.Exec(`SET client_encoding = UTF8`)
}

// A dead letter is stored although its aggregate is not ASCII, and its reason has a character that LATIN1 lacks.
func otherEncoding(s *site, encoding string) {
	s.useEncoding(encoding)
	s.publish("Zürich")
	s.publishOf("Müller", "Köln", "fails in euros")
	replica := s.replica("ATTEMPTS=1")
	s.expectEffects("Zürich")
	s.expectRows(`SELECT event_id FROM processed_events ORDER BY 1`, "Köln", "Zürich")
	s.retryAll()
	harness.Says(s.T, "the reason", s.Text(`SELECT reason FROM inbox_dead WHERE attempts = 2`), `5 \u20ac are missing`)
	s.expectLines(replica, "cannot ", 0)
	s.terminate(replica)

	s.replica(cured)
	s.retryAll()
	s.expectRows(`SELECT id FROM effects WHERE seen LIKE '% Müller %'`, "Köln")
}

// Python's handlers depend on the encoding that the application has chosen, so the package leaves it alone.
func TestHandlersKeepTheirEncoding(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	service := python(t, "testdata/service.py")
	onSite(t, "bytes in SQL_ASCII", service, func(s *site) {
		s.useEncoding("SQL_ASCII")
		s.publish("reads legacy text")
		s.replica("ATTEMPTS=1")
		s.expectEffects("reads legacy text")
	})
	onSite(t, "LATIN1 in SQL_ASCII", service, func(s *site) {
		s.useEncoding("SQL_ASCII")
		address, err := url.Parse(s.Database)
		s.Must(err)
		address.RawQuery += "&client_encoding=LATIN1"
		s.publishOf("a", "ü", "copies LATIN1")
		s.publishOf("a", "ö", "is permanent")
		s.replica("DATABASE_URL=" + address.String())
		s.awaitIdle()
		s.Exec(`RESET client_encoding`)
		s.retryAll()
		s.expectRows(`SELECT encode(convert_to(id, 'SQL_ASCII'), 'hex') FROM effects ORDER BY n`, "fc", "e4")
		s.expectRows(`SELECT encode(convert_to(event_id, 'SQL_ASCII'), 'hex') FROM processed_events ORDER BY 1`, "f6", "fc")
	})
}
