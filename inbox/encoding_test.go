package inbox

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/relay/relay/internal/sandbox"
)

// useEncoding moves the world to a new database with an encoding. Its URL leaves client_encoding to the database.
func (m *consumerWorld) useEncoding(encoding string) {
	m.t.Helper()
	admin := m.pool
	name := sandbox.Name(m.t)
	m.exec(`CREATE DATABASE ` + name + ` ENCODING '` + encoding + `' LC_COLLATE 'C' LC_CTYPE 'C' TEMPLATE template0`)
	m.t.Cleanup(func() {
		_, err := admin.Exec(context.WithoutCancel(m.t.Context()), `DROP DATABASE `+name+` WITH (FORCE)`)
		m.must(err)
	})
	m.url = sandbox.PG(m.t).URL(name)
	m.pool = m.poolOf(m.url + "&client_encoding=UTF8")
	m.exec(`CREATE TABLE effects (n bigserial, event_id text, aggregate_id text, sequence bigint)`)
}

func (m *consumerWorld) poolOf(url string) *pgxpool.Pool {
	m.t.Helper()
	pool, err := pgxpool.New(m.t.Context(), url)
	m.must(err)
	m.t.Cleanup(pool.Close)
	return pool
}

// setForDatabase gives a setting to the sessions that begin from now on.
func (m *consumerWorld) setForDatabase(setting string) {
	m.t.Helper()
	m.exec(`ALTER DATABASE ` + m.pool.Config().ConnConfig.Database + ` SET ` + setting)
}

func TestServeInOtherEncodings(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	for _, c := range []struct {
		encoding string
		pooled   bool
	}{{"LATIN1", false}, {"LATIN1", true}, {"SQL_ASCII", false}} {
		t.Run(fmt.Sprint(c.encoding, " pooled=", c.pooled), func(t *testing.T) {
			t.Parallel()
			m := openConsumerWorld(t)
			m.useEncoding(c.encoding)
			url := m.url
			if c.pooled {
				url = sandbox.Pooled(t, url) + "&default_query_exec_mode=cache_describe"
			}
			handle := func(ctx context.Context, tx pgx.Tx, msg Message) error {
				if msg.ID == "refusé" {
					return fmt.Errorf("no such street in Köln: %w", ErrPermanent)
				}
				return effect(ctx, tx, msg)
			}
			m.publish("première", "Müller", 1)
			m.publish("refusé", "Müller", 2)
			m.serve(Service{DatabaseURL: url, Handle: handle})
			m.until(`EXISTS (SELECT FROM effects WHERE event_id = 'première' AND aggregate_id = 'Müller')`)
			m.untilRows("inbox_dead", 1)
			dead, err := FindDead(t.Context(), m.pool, m.name, "refusé")
			m.must(err)
			if dead.AggregateID != "Müller" || !strings.Contains(dead.Reason, "Köln") {
				t.Errorf("the dead letter has the aggregate %q and the reason %q", dead.AggregateID, dead.Reason)
			}
		})
	}
}

// LATIN1 has no euro sign. In a payload it makes an ordinary dead letter. In a header it also prevents the dead letter,
// so the event stays in JetStream, and the log says why.
func TestTextThatTheEncodingLacks(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.useEncoding("LATIN1")
	handle := func(ctx context.Context, tx pgx.Tx, msg Message) error {
		if _, err := tx.Exec(ctx, `SELECT $1::text`, string(msg.Data)); err != nil {
			return err
		}
		return effect(ctx, tx, msg)
	}
	priced := m.message("priced", "a", 1)
	priced.Data = []byte("5 €")
	_, err := m.js.PublishMsg(t.Context(), priced)
	m.must(err)
	m.publish("unstorable", "€", 1)
	m.publish("ordinary", "b", 1)

	r := m.serve(Service{Handle: handle, Config: Config{Attempts: 1}})
	m.until(`EXISTS (SELECT FROM inbox_dead WHERE payload = convert_to('5 ', 'UTF8') || '\xe282ac'::bytea)`)
	m.until(`SELECT string_agg(event_id, ' ') = 'ordinary' FROM effects`)
	r.log.wait(t, "could not be moved to inbox_dead")
	r.log.wait(t, "has no equivalent in encoding")
	consumer, err := m.stream.Consumer(t.Context(), m.name)
	m.must(err)
	if floor := consumer.CachedInfo().AckFloor.Stream; floor > 1 {
		t.Errorf("JetStream has acks up to message %d, although message 2 is in no table", floor)
	}
}

func skipIfStringsAreAlwaysStandard(t *testing.T, setting string) {
	t.Helper()
	if strings.Contains(setting, "standard_conforming_strings") && sandbox.PG(t).Major() >= 19 {
		t.Skip("PostgreSQL 19 cannot turn standard_conforming_strings off")
	}
}

// A session in which pgx would garble text, or refuse every statement, is an error of the program, and no outage.
func TestUnfitSessionIsRefused(t *testing.T) {
	t.Parallel()
	for parameters, advice := range map[string]string{
		"&client_encoding=LATIN1": "client_encoding=UTF8",
		"&standard_conforming_strings=off&default_query_exec_mode=simple_protocol": "default_query_exec_mode=exec",
	} {
		t.Run(advice, func(t *testing.T) {
			t.Parallel()
			skipIfStringsAreAlwaysStandard(t, parameters)
			m := openConsumerWorld(t)
			pool := m.poolOf(m.url + parameters)
			consumer, err := m.stream.Consumer(t.Context(), m.name)
			m.must(err)
			ctx, cancel := context.WithTimeout(m.consumerContext(), sandbox.Stretch(limit/4))
			defer cancel()
			for caller, err := range map[string]error{
				"Serve": Serve(ctx, m.service(Service{Config: Config{DB: pool}})),
				"Run":   Run(ctx, Config{Name: m.name, DB: pool, Consumer: consumer, Handle: effect}),
			} {
				if err == nil || !strings.Contains(err.Error(), advice) {
					t.Errorf("%s returns %v", caller, err)
				}
			}
		})
	}
}

// The modes exec and simple_protocol get results as text, in which a time follows the session's DateStyle.
func TestServeWithAnyDateStyle(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	for _, c := range []struct {
		mode, setting string
		pooled        bool
		date          string // how the handler's session shows the date that it has read from 01/02/2026
	}{
		{"cache_statement", `DateStyle = 'ISO, DMY'`, false, "2026-02-01"},
		{"cache_statement", `DateStyle = 'SQL, DMY'`, false, "01/02/2026"},
		{"cache_statement", `standard_conforming_strings = off`, false, "2026-01-02"},
		{"cache_describe", `DateStyle = 'SQL, DMY'`, true, "01/02/2026"},
		{"exec", `DateStyle = 'German'`, true, "01.02.2026"},
		{"simple_protocol", `DateStyle = 'Postgres, DMY'`, false, "01-02-2026"},
	} {
		t.Run(c.mode+" "+c.setting, func(t *testing.T) {
			t.Parallel()
			skipIfStringsAreAlwaysStandard(t, c.setting)
			m := openConsumerWorld(t)
			m.setForDatabase(c.setting)
			m.setForDatabase(`TimeZone = 'Asia/Kolkata'`) // PostgreSQL reads its abbreviation, IST, as Israel's
			m.deleteConsumers()
			m.exec(horizonRaise, m.name, time.Now().Add(-time.Hour))
			url := m.url
			if c.pooled {
				url = sandbox.Pooled(t, url)
			}
			url += "&default_query_exec_mode=" + c.mode

			// Only the time of its claim shows that this handler has committed before it fails.
			commitAndFail := func(ctx context.Context, tx pgx.Tx, _ Message) error {
				var date string
				if err := tx.QueryRow(ctx, `SELECT '01/02/2026'::date::text`).Scan(&date); err != nil {
					return err
				}
				if err := tx.Commit(ctx); err != nil {
					return err
				}
				return errors.New("the date is " + date)
			}
			r := m.serve(Service{DatabaseURL: url, Handle: commitAndFail, ConfigureConsumer: onlyNew})
			m.until(`EXISTS (SELECT FROM inbox_consumers WHERE durable <> consumer || ' start')`)
			m.publishNumbered(0, 1)
			m.untilRows("inbox_dead", 1)
			m.must(r.stop())

			pool := m.poolOf(url)
			dead, err := Dead(t.Context(), pool, m.name, 10)
			m.must(err)
			var failedAt time.Time
			m.must(m.pool.QueryRow(t.Context(), withoutNeighbours(`SELECT failed_at FROM inbox_dead`)).Scan(&failedAt))
			if !strings.HasSuffix(dead[0].Reason, "the date is "+c.date) || !dead[0].FailedAt.Equal(failedAt) {
				t.Errorf("the event has failed at %s, want %s, with the reason %q", dead[0].FailedAt, failedAt, dead[0].Reason)
			}
			if err := Retry(t.Context(), pool, m.name, "e0", commitAndFail); err == nil {
				t.Error("the retry has succeeded")
			}
			m.must(Retry(t.Context(), pool, m.name, "e0", effect))
			m.expect(1, 1)
		})
	}
}
