package main

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// verify runs verify at this moment, and checks that exit 0 is deserved.
func (r *round) verify(flags string) (code int, stdout string) {
	code, stdout = r.shell("relay verify" + flags + r.comparing())
	r.checkVerdict(code)
	return code, stdout
}

// verifyCaughtUp also checks for a false alarm.
func (r *round) verifyCaughtUp() (ok bool, output string) {
	if !r.catchUp() {
		return false, r.leader.Tail()
	}
	code, output := r.verify("")
	if code != 0 && !r.damaged {
		trueVerdict.failf("verify exits %d on a healthy system", code)
	}
	return code == 0, output
}

func (r *round) prune() {
	r.shell("relay outbox prune --json --older-than " + pick(r, window, window, time.Hour).String() + r.comparing())
}

func (r *round) repairTwice() {
	line := "relay repair --yes" + r.comparing()
	code, _ := r.shell(line)
	r.receive()
	if code != 0 && code != 3 { // unfinished, so the next one may have work to do
		return
	}
	before := r.repaired
	r.shell(line)
	r.receive()
	if r.repaired > before {
		noResend.failf("the second repair sent %d events", r.repaired-before)
	}
}

// killRepair kills a repair as soon as the stream grows.
func (r *round) killRepair() {
	before := r.streamInfo().State.LastSeq
	p := r.spawn("relay repair --yes"+r.comparing(), nil)
	defer func() { _ = p.Close() }()
	r.await("the repair sends or exits", func() bool { return !p.Running() || r.streamInfo().State.LastSeq > before })
}

// acceptOne gives up one event by name.
func (r *round) acceptOne() {
	r.catchUp()
	if candidates := r.outstanding(0); len(candidates) > 0 {
		n := pick(r, candidates...)
		code, _ := r.shell(fmt.Sprintf("relay accept --yes --only 'n = %d'%s", n, r.flags()))
		r.events[n].givenUp = code == 0
	}
}

// acceptListed runs an accept without --only, which gives up what verify lists as unknown or earlier.
func (r *round) acceptListed(line string) {
	// The verdicts must not change between the two commands.
	r.catchUp()
	r.awaitExpiry()
	_, stdout := r.verify(" --json")
	if stdout == "" {
		return
	}
	var report struct {
		Examples struct{ Unknown, Earlier []struct{ ID string } }
	}
	must(json.Unmarshal([]byte(stdout), &report))
	if code, _ := r.shell(line); code == 0 {
		for _, e := range slices.Concat(report.Examples.Unknown, report.Examples.Earlier) {
			r.events[number(e.ID)].givenUp = true
		}
	}
}

// advice matches a command that has a line of its own or follows a label such as "next:".
var advice = regexp.MustCompile(`(?m)(?:^|:) +(relay (?:repair|accept)(?: --[^#\n]*)?) *(?:#|$)`)

// followAdvice pastes the first printed command that needs no condition from the operator.
func (r *round) followAdvice(output string) {
	for _, match := range advice.FindAllStringSubmatch(output, -1) {
		line := strings.ReplaceAll(match[1], " --yes", "") + " --yes"
		switch {
		case strings.Contains(line, "--where"), strings.Contains(line, "--only"), strings.Contains(line, "--dry-run"):
			continue
		case strings.HasPrefix(line, "relay accept"):
			r.acceptListed(line)
		default:
			r.shell(line)
		}
		return
	}
	trueVerdict.failf("relay reports a fault and prints no command that leads back to exit 0")
}

// recover does what relay prints until it runs and verify exits 0.
func (r *round) recover() {
	const mostCommands = 4
	r.correctRows()
	for commands := 0; ; commands++ {
		ok, output := r.verifyCaughtUp()
		if ok {
			r.damaged = false
			return
		}
		if commands == mostCommands {
			trueVerdict.failf("%d printed commands did not lead back to exit 0", commands)
		}
		r.followAdvice(output)
	}
}
