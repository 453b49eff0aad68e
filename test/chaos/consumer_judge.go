package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/internal/sandbox"
)

const (
	// A false dead letter may have had its effect already, and then its retry is still to double that effect.
	allIsDone = `SELECT count(*) = $1 * (SELECT count(*) FROM outbox) AND NOT EXISTS (SELECT FROM inbox_dead d WHERE NOT ` + inboxrow.IsNote + `)
		FROM (SELECT service, event_id FROM effects UNION TABLE excused) e`
	effectsBalance = `SELECT count(*), (SELECT count(*) FROM (SELECT id FROM outbox EXCEPT SELECT event_id FROM effects WHERE service = $1
				EXCEPT SELECT event_id FROM excused WHERE service = $1) lost),
			count(*) - count(DISTINCT event_id), (SELECT count(*) FROM ever_dead WHERE service = $1)
		FROM effects WHERE service = $1`
	// Only a retried dead letter may be late, and with Hold ($2) not even that.
	lateEffects = `SELECT event_id::text, created_at, at FROM (
			SELECT n, event_id, created_at, at, sequence < max(sequence) OVER (PARTITION BY aggregate_id ORDER BY n) AS late
			FROM effects JOIN outbox ON id = event_id WHERE service = $1) e
		WHERE late AND ($2 OR event_id NOT IN (SELECT event_id FROM ever_dead WHERE service = $1)) ORDER BY n`
)

// account is the result of one service.
type account struct {
	effects, lost, twice, dead int
	overtaken                  []string // a sentence for each event
	ruling
}

func (m *market) judge(ctx context.Context, out io.Writer) error {
	if err := m.judgeServices(ctx, out); err != nil {
		return err
	}
	return m.judgeWatcher(ctx, out)
}

// judgeServices waits until the services have caught up, prints the account of each, and returns all that is wrong.
func (m *market) judgeServices(ctx context.Context, out io.Writer) error {
	wrong := []error{m.awaitEffects(ctx)}
	const line = "%-20v %7v %8v %5v %6v %13v %13v %11v %14v %8v\n"
	_, _ = fmt.Fprintf(out, line, "service", "faults", "effects", "lost", "twice", "out of order",
		"dead letters", "false ones", "false crashes", "excused")
	var excuses strings.Builder
	for _, s := range m.services {
		a, err := m.account(ctx, s)
		if err != nil {
			return fmt.Errorf("judge %s: %w", s.Name, err)
		}
		_, _ = fmt.Fprintf(out, line, s.Name, s.faults, a.effects, a.lost, a.twice, len(a.overtaken),
			a.dead, len(a.falseDead), len(a.falseCrashes), len(a.excused))
		if len(a.excused) > 0 {
			_, _ = fmt.Fprintln(&excuses, summary(s.Name, "excused", a.excused))
		}
		m.logAccount(s.Name, a)
		wrong = append(wrong, a.verdict(s.Name), s.checkRunning())
	}
	_, _ = io.WriteString(out, excuses.String())
	wrong = append(wrong, m.verify(ctx))
	return errors.Join(wrong...)
}

func (m *market) awaitEffects(ctx context.Context) error {
	began := time.Now()
	return sandbox.Until(ctx, 2*time.Minute, "every event has had its effects", func() (done bool, err error) {
		if !m.relay.Running() {
			return false, errors.New("the relay has ended by itself")
		}
		if m.pooler != nil && m.pooler.Ended() != nil {
			return false, errors.New("the pooler has ended by itself")
		}
		if m.maxAge > 0 && time.Since(began) > 2*m.maxAge {
			return false, errors.New("the others have expired")
		}
		if err := m.db.QueryRow(ctx, allIsDone, len(m.services)).Scan(&done); err != nil {
			return false, err
		}
		return done, pause(ctx, 200*time.Millisecond)
	})
}

func (m *market) account(ctx context.Context, s *service) (a account, err error) {
	if err := m.db.QueryRow(ctx, effectsBalance, s.Name).Scan(&a.effects, &a.lost, &a.twice, &a.dead); err != nil {
		return a, err
	}
	e, err := m.gatherEvidence(ctx, s)
	if err != nil {
		return a, err
	}
	a.ruling = e.rule()
	a.overtaken, err = m.overtaken(ctx, s, e)
	return a, err
}

// overtaken describes each event that has had its effect after a later one of its aggregate.
func (m *market) overtaken(ctx context.Context, s *service, e evidence) (all []string, err error) {
	rows, err := m.db.Query(ctx, lateEffects, s.Name, s.Hold)
	if err != nil {
		return nil, err
	}
	var id string
	var underWay span
	_, err = pgx.ForEachRow(rows, []any{&id, &underWay.from, &underWay.to}, func() error {
		text := fmt.Sprintf("%s event %s, number %d of aggregate %s",
			underWay.to.Format(clockFormat), id, e.places[id].sequence, e.places[id].aggregate)
		if e.gaveUpDuring(underWay) {
			text += fmt.Sprintf("; while it was under way, a replica warned that %s", giveUpWarning)
		}
		all = append(all, text)
		return nil
	})
	return all, err
}

// verdict returns an error for each kind of fault in the account.
func (a account) verdict(service string) error {
	var wrongEffects error
	if a.lost+a.twice > 0 {
		wrongEffects = fmt.Errorf("%s: %d lost, %d twice", service, a.lost, a.twice)
	}
	return errors.Join(
		wrongEffects,
		errorIfAny(service, "out of order", a.overtaken),
		errorIfAny(service, "false dead letters", a.falseDead),
		errorIfAny(service, "false crashes", a.falseCrashes),
	)
}

func errorIfAny(service, kind string, cases []string) error {
	if len(cases) == 0 {
		return nil
	}
	return errors.New(summary(service, kind, cases))
}

// summary counts the cases, and shows the first few.
func summary(service, kind string, cases []string) string {
	shown := cases[:min(len(cases), 3)]
	return fmt.Sprintf("%s: %d %s:\n  %s", service, len(cases), kind, strings.Join(shown, "\n  "))
}

// logAccount writes every case into the log, because the output shows only a few.
func (m *market) logAccount(service string, a account) {
	logAll := func(kind string, cases []string) {
		for _, text := range cases {
			m.diary.Info("the judge has found", "service", service, "kind", kind, "case", text)
		}
	}
	logAll("out of order", a.overtaken)
	logAll("false dead letter", a.falseDead)
	logAll("false crash", a.falseCrashes)
	logAll("excused", a.excused)
}

func (m *market) verify(ctx context.Context) error {
	var answer bytes.Buffer
	args := m.relayArgs("relay", "verify", "--inbox-url", m.databaseURL())
	if code := app.Run(ctx, args, &answer, &answer, nil); code != 0 {
		return fmt.Errorf("relay verify exits with %d:\n%s", code, &answer)
	}
	return nil
}
