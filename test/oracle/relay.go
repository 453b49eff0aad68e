package main

import (
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/rig"
	"github.com/relay/relay/test/setups"
)

// spawn starts a command line as a shell reads it, with a binary as relay.
func (r *round) spawn(binary, line string, stdout, stderr io.Writer) *sandbox.Process {
	prompt, hosts := "$", r.pg.Addr()
	if binary != r.relay {
		prompt = "beside $"
	}
	if r.standby != nil {
		hosts += "," + r.standby.Addr()
	}
	r.logf("%s %s", prompt, strings.Replace(line, setupFlags, " [flags]", 1))
	url := fmt.Sprintf("postgres://%s:%s@%s/%s?sslmode=disable", setups.Role, r.pg.Password(), hosts, database)
	env := append([]string{"RELAY_DATABASE_URL=" + url, "NATS_URL=" + r.natsURL(), "RELAY_LOG_FORMAT=people"}, r.env...)
	cfg := rig.Relay{Path: "/bin/sh", Env: env}.Command("-c", `relay() { exec "$0" "$@"; }; `+line, binary)
	cfg.Stdout, cfg.Stderr = stdout, stderr
	command := r.planMigration(line)
	p := get(sandbox.StartProcess(r.ctx, cfg))
	if command != "" {
		r.commands[p] = command
	}
	return p
}

func (r *round) wait(p *sandbox.Process) int {
	defer func() { _ = p.Close() }()
	if err := attempt(func() { r.await("the command ends", func() bool { return !p.Running() }) }); err != nil {
		must(fmt.Errorf("%w; its output: %.2000s", err, oneLine(p.Tail())))
	}
	return get(p.Wait(r.ctx))
}

// execute runs a command line to its end.
func (r *round) execute(binary, line string) (code int, stdout, stderr string) {
	var out, log strings.Builder
	code = r.wait(r.spawn(binary, line, &out, &log))
	return code, out.String(), log.String()
}

// shell runs a command line with the binary under test, and logs its output.
func (r *round) shell(line string) (code int, stdout string) {
	code, stdout, _ = r.logged(line)
	return code, stdout
}

func (r *round) logged(line string) (code int, stdout, stderr string) {
	code, stdout, stderr = r.execute(r.relay, line)
	r.logf("exit %d: %.1500s %.900s", code, oneLine(stdout), oneLine(stderr))
	return code, stdout, stderr
}

func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

const setupFlags = ` --subject 'outbox.v2.{topic}' --header 'Number={n}'`

// flags returns the flags of the set-up. Without its state relay cannot remember them, so then they are never omitted.
func (r *round) flags() string {
	if r.forgetful && !r.stateLost && !r.setup.Has(setups.NoState) {
		return ""
	}
	return setupFlags
}

// comparing returns the flags of a command that waits for pending events.
func (r *round) comparing() string {
	if r.running() {
		return r.flags()
	}
	return r.flags() + " --wait 0s"
}

func (r *round) running() bool { return r.leader != nil && r.leader.Running() }

// slotIs reports whether the slot exists and meets a condition.
func (r *round) slotIs(condition string, args ...any) bool {
	return len(column[int](r, "SELECT 1"+ofTheSlot+" AND "+condition, args...)) > 0
}

const oftenAudit = "500ms"

// start starts a relay unless one runs, and waits until it holds the slot or has refused to run.
func (r *round) start() { r.startAuditing(pick(r, "10s", oftenAudit)) }

func (r *round) startAuditing(every string) {
	line := "relay run --on-poison park --listen " + r.listen + " --audit-every " + every
	if r.running() {
		return
	}
	if r.heals {
		line += " --on-slot-lost repair"
	}
	if r.setup.Has(setups.Retention) && !r.wideWindow { // relay refuses an age below the duplicate window
		line += " --retention " + window.String()
	}
	r.stop()
	r.logLeader()
	r.countRepairs()
	r.leader = r.spawn(r.relay, line+r.flags(), nil, nil)
	r.await("relay leads or exits", func() bool { return !r.running() || r.slotIs("active") })
}

// logLeader logs the output of the latest relay.
func (r *round) logLeader() {
	const most = 4000
	if r.leader != nil {
		tail := r.leader.Tail()
		r.logf("the log of the last relay:\n%s", tail[max(0, len(tail)-most):])
	}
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
		r.logf("relay is killed")
	}
}

// catchUp has a relay confirm all that has committed. It reports false if relay exits instead.
func (r *round) catchUp() bool {
	r.start()
	lsn := r.flushedLSN()
	r.await("relay confirms "+lsn, func() bool {
		return !r.running() || r.slotIs("active AND confirmed_flush_lsn >= $1::text::pg_lsn", lsn)
	})
	if !r.running() {
		r.logf("relay has exited with %d", r.wait(r.leader))
		if !r.damaged {
			noAlarm.failf("relay exits on a healthy system")
		}
		return false
	}
	if !r.damaged {
		r.checkDelivered()
	}
	return true
}
