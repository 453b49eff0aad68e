package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/relay/relay/outbox"
)

const (
	sustainedPeriods = 6
	retainedPeriods  = 2
	// By the fourth period, retention and autovacuum have caught up with the first rows.
	settledPeriod = 3
)

// period has the rates of one period of a sustained flow, and its peaks.
type period struct {
	written, cpu, wal, load            figure // events a second; percent of a core; bytes an event; the machine's load average
	postgres, broker                   figure // percent of a core; PostgreSQL's includes the inserts
	lag, oldest                        figure // seconds
	table, ledger, retained, temporary figure // MB; retained is the WAL that the slot holds
	rss                                figure // MiB
}

// figures returns them in the order of the table's columns.
func (p period) figures() []figure {
	return []figure{p.written, p.lag, p.oldest, p.table, p.ledger, p.rss, p.temporary, p.retained, p.wal, p.cpu, p.postgres, p.broker, p.load}
}

// worst returns the lowest rate of some periods, and the highest of each other figure.
func worst(periods []period) period {
	w := periods[0]
	for _, p := range periods {
		w = period{
			written: min(w.written, p.written), cpu: max(w.cpu, p.cpu), wal: max(w.wal, p.wal), load: max(w.load, p.load),
			postgres: max(w.postgres, p.postgres), broker: max(w.broker, p.broker),
			lag: max(w.lag, p.lag), oldest: max(w.oldest, p.oldest), table: max(w.table, p.table), ledger: max(w.ledger, p.ledger),
			retained: max(w.retained, p.retained), temporary: max(w.temporary, p.temporary), rss: max(w.rss, p.rss),
		}
	}
	return w
}

// measureSustained writes steadily for several times the retention, beside a relay with the flags of docs/production.md.
func measureSustained(ctx context.Context, _ *servers, cfg config) (*table, error) {
	flow, length := load{cfg.rate, cfg.perTx}, cfg.sustain/sustainedPeriods
	retention := (retainedPeriods * length).String()
	t := &table{columns: []column{
		{"events/s", 0},
		{"lag s", 1},
		{"oldest row s", 0},
		{"table MB", 0},
		{"ledger MB", 0},
		{"relay MiB", 0},
		{"temporary MB", 0},
		{"slot's WAL MB", 0},
		{"WAL bytes an event", 0},
		{"relay, % of a core", 0},
		{"PostgreSQL, %", 0},
		{"NATS, %", 0},
		{"load average", 1},
	}}
	if cfg.largePayload != usualLargePayload {
		t.variant = fmt.Sprint("-", cfg.largePayload)
	}
	limits := []string{"--max-age=" + retention, "--duplicate-window=" + min(2*time.Minute, length).String()}
	return t, withLargeOutbox(ctx, cfg, setup{label: "sustained", stream: limits}, func(l *lane) error {
		var periods []period
		err := l.underLoad(ctx, flow, func() error {
			for i := range sustainedPeriods {
				p, err := l.watch(ctx, length)
				if err != nil {
					return err
				}
				fmt.Fprintf(os.Stderr, "period %d of %d: %+.5v\n", i+1, sustainedPeriods, p)
				periods = append(periods, p)
				t.add(fmt.Sprint("until ", time.Duration(i+1)*length), p.figures()...)
			}
			return nil
		})
		if err != nil {
			return err
		}
		t.add(fmt.Sprint("the worst of ", cfg.sustain), worst(periods).figures()...)
		l.log.showWarnings()
		audit, err := l.audited(ctx)
		t.Caption = fmt.Sprintf("%d events/s of %d bytes, %d in a transaction, from %d writers; `--retention` and the stream's `--max-age` are %s.\n"+
			"%s\nThe leader logged %.0f warnings; %s.",
			flow.rate, cfg.largePayload, flow.perTx, largeWriters, retention,
			trend(periods[settledPeriod], periods[sustainedPeriods-1]),
			l.log.warnings(), lastAudit(audit))
		return err
	}, "--on-slot-lost=repair", "--retention="+retention)
}

func lastAudit(a audited) string {
	if a.ComparedAt.IsZero() {
		return "its audit has finished no pass"
	}
	return fmt.Sprintf("its last audit, %.0f s before the end, counted %d missing or unknown events", time.Since(a.ComparedAt).Seconds(), a.faults())
}

// trend says which peaks have grown by more than a fifth, which is the noise of this method. The lag may grow by a second more.
func trend(settled, last period) string {
	const noise = 1.2
	var growing []string
	for _, peak := range []struct {
		name       string
		last, most figure
	}{
		{"lag", last.lag, noise*settled.lag + 1},
		{"table", last.table, noise * settled.table},
		{"ledger", last.ledger, noise * settled.ledger},
		{"memory", last.rss, noise * settled.rss},
	} {
		if peak.last > peak.most {
			growing = append(growing, peak.name)
		}
	}
	if len(growing) == 0 {
		return "Lag, table, ledger and memory stay level in the second half of the run."
	}
	return "Not level in the second half of the run: " + strings.Join(growing, ", ") + "."
}

// watch samples once a second for the length of a period.
func (l *lane) watch(ctx context.Context, length time.Duration) (p period, err error) {
	first, err := l.storage(ctx)
	if err != nil {
		return p, err
	}
	postgres, broker := familyCPU(l.pg.PID()), l.brokerSpent().cpu
	last, began, samples := first, time.Now(), figure(0)
	p.cpu, err = l.cpuDuring(func() (err error) {
		for ; err == nil && time.Since(began) < length; samples++ {
			if err = pause(ctx, time.Second); err == nil {
				last, err = l.sample(ctx, &p)
			}
		}
		return err
	})
	events, seconds := last.inserted-first.inserted, figure(time.Since(began).Seconds())
	p.written, p.wal, p.load = events/seconds, (last.wal-first.wal)/events, p.load/samples
	p.postgres, p.broker = 100*(familyCPU(l.pg.PID())-postgres)/seconds, 100*(l.brokerSpent().cpu-broker)/seconds
	return p, err
}

// sample raises the peaks of a period, and adds to its load. The lag is the age of the commit of the newest stored event.
func (l *lane) sample(ctx context.Context, p *period) (storage, error) {
	if !l.relay.Running() {
		return storage{}, errors.New("the relay has ended: " + l.relay.Tail())
	}
	asked := time.Now()
	newest, err := l.into.GetLastMsgForSubject(ctx, l.subject())
	if err != nil {
		return storage{}, err
	}
	committed, errTime := time.Parse(time.RFC3339Nano, newest.Header.Get(outbox.HeaderCommittedAt))
	usage, errUsage := l.relay.Usage()
	now, errStorage := l.storage(ctx)
	var oldest, retained figure
	err = l.conn.QueryRow(ctx, `SELECT (SELECT extract(epoch FROM now() - min(created_at))::float8 FROM outbox),
		(pg_current_wal_lsn() - restart_lsn)::float8 FROM pg_replication_slots WHERE slot_name = $1`, l.name).Scan(&oldest, &retained)
	p.lag, p.oldest = max(p.lag, figure(asked.Sub(committed).Seconds())), max(p.oldest, oldest)
	p.table, p.ledger, p.retained = max(p.table, now.table/1e6), max(p.ledger, now.ledger/1e6), max(p.retained, retained/1e6)
	p.rss, p.temporary = max(p.rss, mebibytes(usage.RSSBytes)), max(p.temporary, temporaryMB(l.relay.PID()))
	p.load += loadAverage()
	return now, errors.Join(errTime, errUsage, errStorage, err)
}
