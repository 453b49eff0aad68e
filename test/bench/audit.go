package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/relay/relay/internal/sandbox"
)

const (
	auditOff      = "--audit-every=0"
	sweepFlag     = "--audit-sweep-rate"
	auditPatience = 20 * time.Minute // a release without a sweep reads the whole table
)

// withDelivered calls f with a table of small delivered events, and a relay that does not audit.
func withDelivered(ctx context.Context, s *servers, cfg config, setup setup, f func(*lane) error) error {
	return withRelay(ctx, s, cfg, setup, func(l *lane) error {
		return inOrder(
			func() error { return l.fill(ctx, cfg.events-1) },
			func() error { _, err := l.until(ctx, cfg.events); return err },
			func() error { return f(l) },
		)
	}, auditOff)
}

// measureAudit measures what a relay costs the database beside a steady flow, with a column for each size of the table.
func measureAudit(ctx context.Context, s *servers, cfg config) (*table, error) {
	t := &table{Caption: fmt.Sprintf("Small delivered rows, 100 events/s, %v for each period; no sweep, unless a row names it.", cfg.period)}
	for _, rows := range cfg.sizes {
		name := fmt.Sprint(rows, " rows")
		t.columns, cfg.events = append(t.columns, column{name, 1}), rows
		err := withDelivered(ctx, s, cfg, setup{label: "audit"}, func(l *lane) error {
			return l.underLoad(ctx, load{100, 1}, auditTrial{l, t, name}.steps(ctx)...)
		})
		if err != nil {
			return nil, err
		}
	}
	return t, nil
}

// auditTrial fills one column of the part audit.
type auditTrial struct {
	*lane
	table  *table
	column string
}

func (a auditTrial) note(row string, f figure) { a.table.set(row, a.column, f) }

func (a auditTrial) steps(ctx context.Context) []func() error {
	return []func() error{
		func() error { return a.restart(ctx, "0") },
		func() error { return a.nextAudit(ctx) },
		func() error { return a.nextAudit(ctx) }, // the first may have had the whole table to catch up with
		func() error { return a.healthy(ctx) },
		func() error { return a.trace(ctx) },
		func() error { return a.trouble(ctx) },
		func() error { return a.sweep(ctx) },
	}
}

func (a auditTrial) healthy(ctx context.Context) error {
	var r reads
	wal, err := a.walDuring(ctx, func() (err error) {
		r, err = a.readsDuring(ctx, func() error { return pause(ctx, a.cfg.period) })
		return err
	})
	a.note("new rows a minute", 60*r.inserted/r.seconds)
	a.note("outbox rows read a minute", 60*r.rows/r.seconds)
	a.note("outbox blocks accessed a minute, the inserts' included", 60*r.blocks/r.seconds)
	a.note("relay's WAL an event, bytes", wal.total/r.inserted)
	a.note("its largest transaction, kB", wal.largest/1000)
	return err
}

func (a auditTrial) trace(ctx context.Context) error {
	m, err := a.into.GetLastMsgForSubject(ctx, a.subject())
	if err != nil {
		return err
	}
	cost := &table{columns: []column{{"seconds", 0}, {"cpu", 0}, {"rss", 0}}}
	err = a.command(ctx, cost, "trace", `"sequence"`, []string{"trace", m.Header.Get("Nats-Msg-Id"), "--relay="})
	a.note("`trace` of a recent event, ms", 1000*cost.cell("trace", "seconds"))
	a.note("its CPU time, ms", 1000*cost.cell("trace", "cpu"))
	return err
}

// trouble changes the leader, deletes a message, and loses events.
func (a auditTrial) trouble(ctx context.Context) error {
	periodAfter := func(row string, cause func() error) func() error {
		return func() error {
			r, err := a.readsDuring(ctx, func() error {
				return inOrder(cause, func() error { return pause(ctx, a.cfg.period) }, func() error { return a.nextAudit(ctx) })
			})
			a.note("rows read for each new row after "+row, r.rows/r.inserted)
			return err
		}
	}
	wal, err := a.walDuring(ctx, func() error {
		return inOrder(
			periodAfter("a change of leader", func() error { return a.restart(ctx, "0") }),
			periodAfter("a message is deleted", func() error { return a.into.DeleteMsg(ctx, uint64(a.cfg.events/2)) }),
			func() error { return a.loseEvent(ctx) },
		)
	})
	a.note("relay's largest transaction in those three cases, kB", wal.largest/1000)
	return err
}

// loseEvent advances the slot past an event, which leaves no trace but the row.
func (a auditTrial) loseEvent(ctx context.Context) error {
	before, err := a.audited(ctx)
	var lost time.Time
	err = errors.Join(err, inOrder(
		func() error { return a.stopRelay(ctx) },
		func() error { _, err := a.conn.Exec(ctx, a.insert("1", "1")); return err },
		func() error {
			return retry(ctx, "the slot is advanced", func() error {
				lost = time.Now()
				_, err := a.conn.Exec(ctx, "SELECT pg_replication_slot_advance($1, pg_current_wal_flush_lsn())", a.name)
				return err
			})
		},
		func() error { return a.startSweeping(ctx, "0") },
		func() error {
			return a.awaitAudit(ctx, func(now audited) bool { return now.ComparedAt.After(lost) && now.faults() > before.faults() })
		},
	))
	a.note("seconds until a new leader reports a lost event", figure(time.Since(lost).Seconds()))
	return err
}

// sweep takes the sweep's rate from the blocks that are accessed beyond those of a period without it.
func (a auditTrial) sweep(ctx context.Context) error {
	const blockBytes = 8192
	if !a.sweeps(ctx) {
		return nil
	}
	period := func() error { return pause(ctx, a.cfg.period) }
	without, errWithout := a.readsDuring(ctx, period)
	errRestart := a.restart(ctx, "")
	with, err := a.readsDuring(ctx, period)
	a.note("the sweep at its default rate, MB/s", (with.blocks/with.seconds-without.blocks/without.seconds)*blockBytes/1e6)
	return errors.Join(errWithout, errRestart, err)
}

// sweeps reports whether the lane's relay is of a release that has a sweep.
func (l *lane) sweeps(ctx context.Context) bool {
	p := l.process()
	help := exec.CommandContext(ctx, p.Path, "run", "--help")
	text, err := help.Output()
	return p.Path == "" || err == nil && strings.Contains(string(text), sweepFlag)
}

// startSweeping starts a relay that audits, with a rate for its sweep, or "" for the default.
func (l *lane) startSweeping(ctx context.Context, rate string, flags ...string) error {
	if rate != "" && l.sweeps(ctx) {
		flags = slices.Concat(flags, []string{sweepFlag + "=" + rate})
	}
	return l.startRelay(ctx, flags...)
}

func (l *lane) restart(ctx context.Context, sweepRate string) error {
	return inOrder(func() error { return l.stopRelay(ctx) }, func() error { return l.startSweeping(ctx, sweepRate) })
}

// underLoad runs steps during a steady flow.
func (l *lane) underLoad(ctx context.Context, flow load, steps ...func() error) error {
	var errFlow error
	stop := l.beside(ctx, func(ctx context.Context) { errFlow = l.write(ctx, flow, math.MaxInt32) })
	err := inOrder(steps...)
	if stop(); errors.Is(errFlow, context.Canceled) {
		return err
	}
	return errors.Join(err, errFlow)
}

// audited is the result of the leader's last audit.
type audited struct {
	ComparedAt       time.Time `json:"compared_at"`
	SweptAt          time.Time `json:"swept_at"`
	Partial          bool
	Missing, Unknown int
}

func (a audited) faults() int { return a.Missing + a.Unknown }

// swept returns when the last comparison of all rows began.
func (a audited) swept() time.Time {
	if a.Partial {
		return a.SweptAt
	}
	return a.ComparedAt
}

func (l *lane) audited(ctx context.Context) (audited, error) {
	var status struct{ Audit audited }
	err := retry(ctx, "the relay serves its status", func() error {
		body, err := l.get(ctx, "/status")
		if err != nil {
			return err
		}
		return json.Unmarshal(body, &status)
	})
	return status.Audit, err
}

func (l *lane) awaitAudit(ctx context.Context, meets func(audited) bool) error {
	return sandbox.Until(ctx, auditPatience, "the audit reports", func() (bool, error) {
		now, err := l.audited(ctx)
		return meets(now), errors.Join(err, pause(ctx, 250*time.Millisecond))
	})
}

// nextAudit waits for the end of an audit that has yet to begin.
func (l *lane) nextAudit(ctx context.Context) error {
	began := time.Now()
	return l.awaitAudit(ctx, func(now audited) bool { return now.ComparedAt.After(began) })
}
