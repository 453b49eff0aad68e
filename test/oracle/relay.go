package main

import (
	"context"
	"io"
	"os"
	"strings"

	"github.com/relay/relay/internal/sandbox"
)

// spawn starts a command line as a shell reads it.
func (r *round) spawn(line string, stdout io.Writer) *sandbox.Process {
	r.logf("$ %s", line)
	return get(sandbox.StartProcess(r.ctx, sandbox.ProcessConfig{
		Path: "/bin/sh", Args: []string{"-c", `relay() { exec "$0" "$@"; }; ` + line, r.relay}, Stdout: stdout,
		Env: []string{childEnv + "=1", "RELAY_DATABASE_URL=" + r.pg.URL(database), "NATS_URL=" + r.natsURL, "RELAY_LOG_FORMAT=people"},
	}))
}

func (r *round) wait(p *sandbox.Process) int {
	defer func() { _ = p.Close() }()
	ctx, cancel := context.WithTimeout(r.ctx, sandbox.Stretch(patience))
	defer cancel()
	return get(p.Wait(ctx))
}

// shell runs a command line to its end.
func (r *round) shell(line string) (code int, stdout string) {
	var out strings.Builder
	p := r.spawn(line, &out)
	code = r.wait(p)
	r.logf("exit %d: %.900s", code, strings.Join(strings.Fields(strings.ReplaceAll(p.Tail(), idPrefix+"000000000", "#")), " "))
	return code, out.String()
}

// flags returns the flags of the set-up. Without its state relay cannot remember them, so then they are never omitted.
func (r *round) flags() string {
	if r.forgetful && !r.stateLost {
		return ""
	}
	return ` --subject 'outbox.v2.{topic}' --header 'Number={n}'`
}

// comparing returns the flags of a command that waits for pending events.
func (r *round) comparing() string {
	if r.running() {
		return r.flags() + " --wait 20s"
	}
	return r.flags() + " --wait 0s"
}

func (r *round) running() bool { return r.leader != nil && r.leader.Running() }

// slotIs reports whether the slot exists and meets a condition.
func (r *round) slotIs(condition string, args ...any) bool {
	return len(column[int](r, "SELECT 1 FROM pg_replication_slots WHERE slot_name = 'outbox_relay' AND "+condition, args...)) > 0
}

// start starts a relay unless one runs, and waits until it holds the slot or has refused to run.
func (r *round) start() {
	retention := pick(r, "", "", "", " --retention "+window.String())
	if r.running() {
		return
	}
	r.stop()
	r.leader = r.spawn("relay run --listen= --on-poison park"+retention+r.flags(), nil)
	r.await("relay leads or exits", func() bool { return !r.running() || r.slotIs("active") })
}

// stop stops the relay gracefully, and waits until the slot is free.
func (r *round) stop() {
	if r.running() {
		_ = r.leader.Signal(os.Interrupt) // fails if it has just exited
		r.logf("relay stopped with exit %d", r.wait(r.leader))
	}
	r.await("the slot is released", func() bool { return !r.slotIs("active") })
}

func (r *round) kill() {
	if r.running() {
		must(r.leader.Kill())
	}
}

// catchUp has a relay confirm all that has committed. It reports false if relay exits instead.
func (r *round) catchUp() bool {
	r.start()
	lsn := column[string](r, "SELECT pg_current_wal_flush_lsn()::text")[0]
	r.await("relay confirms "+lsn, func() bool { return !r.running() || r.slotIs("confirmed_flush_lsn >= $1::text::pg_lsn", lsn) })
	if r.running() {
		return true
	}
	r.logf("relay has exited with %d", r.wait(r.leader))
	if !r.damaged {
		trueVerdict.failf("relay exits on a healthy system")
	}
	return false
}
