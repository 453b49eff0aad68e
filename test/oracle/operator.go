package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/rig"
	"github.com/relay/relay/test/setups"
)

// verify runs verify at this moment, and checks its report.
func (r *round) verify() report {
	delivered := r.where((*event).delivered)
	stored := len(r.messages)
	code, stdout, stderr := r.execute(r.relay, "relay verify --json"+r.comparing())
	rep := parseReport(code, stdout)
	r.logf("exit %d: %v, may be lost: %t %.600s", code, rep.counts, rep.mayBeLost, oneLine(stderr))
	for _, k := range listedKinds() {
		if examples := rep.examples[k]; len(examples) > 0 {
			r.logf("  %s %v: %s", k, r.where(func(e *event) bool { return rep.kindOf(e) == k }), examples[0].Reason)
		}
	}
	r.checkSuccess("verify", rep.code)
	r.checkKinds(rep, delivered, stored)
	r.checkRolledBack(rep)
	r.compareBeside()
	return rep
}

// verifyCaughtUp also checks for a false alarm. It returns no report if relay exits.
func (r *round) verifyCaughtUp() *report {
	if !r.catchUp() {
		return nil
	}
	rep := r.verify()
	if rep.code != 0 && !r.damaged {
		r.checkAlarm(rep)
	}
	return &rep
}

func (r *round) audit() {
	if r.catchUp() {
		r.statusAfterAudit()
	}
}

// statusAfterAudit checks status after a new leader's first audit. A running leader may take a minute to notice a change.
func (r *round) statusAfterAudit() (code int, stdout string) {
	r.stop()
	began := time.Now()
	r.startAuditing(oftenAudit)
	r.await("the leader has audited", func() bool { return !r.running() || r.lastAudit().ComparedAt.After(began) })
	if r.shortPath { // a pass over the new rows of a large table selects them by created_at, and leaves the others to the sweep
		r.await("the leader has swept", func() bool { return !r.running() || r.lastAudit().concludes(began) })
	}
	first, command := r.lastAudit(), "relay status --relay http://"+r.listen+r.flags()
	code, stdout = r.shell(command)
	// An idle server can take 15 s to flush WAL without a commit. A pass that waits in vain for the slot to reach it calls the
	// newest rows pending, vouches for nothing, and leaves them to the next pass.
	undecided := time.Since(began) > auditPatience && !first.VerifiedAt.After(began) && first.Missing == 0
	excuseOf := r.statusExcuse(strings.Contains(stdout, "parked"), first.Unknown)
	if lost := r.where(func(e *event) bool { return e.owed() && excuseOf(e) == "" }); code == 0 && undecided && len(lost) > 0 {
		r.use(secondPass, lost)
		r.await("the leader has audited again", func() bool { return !r.running() || r.lastAudit().ComparedAt.After(first.ComparedAt) })
		code, stdout = r.shell(command)
	}
	r.checkStatus(code, strings.Contains(stdout, "parked"), r.lastAudit())
	return code, stdout
}

// auditPatience is how long a pass of the audit waits for the slot.
const auditPatience = 10 * time.Second

// audited is the result of a comparison by the leader.
type audited struct {
	ComparedAt time.Time `json:"compared_at"`
	VerifiedAt time.Time `json:"verified_at"`
	Missing    int
	Unknown    int
	Partial    bool
	SweptAt    time.Time `json:"swept_at"`
}

// concludes reports whether the audit has found a fault, or has compared all rows since a time.
func (a audited) concludes(since time.Time) bool {
	return a.Missing+a.Unknown > 0 || a.SweptAt.After(since) || !a.Partial && a.ComparedAt.After(since)
}

// lastAudit returns the zero value if there has been none.
func (r *round) lastAudit() audited {
	var status struct{ Audit audited }
	_, body, _ := rig.Call(r.ctx, sandbox.Stretch(patience), http.MethodGet, "http://"+r.listen+"/status", "") // the relay may be exiting
	_ = json.Unmarshal([]byte(body), &status)
	return status.Audit
}

func (r *round) prune() {
	if r.setup.Has(setups.NoCreatedAt) {
		return
	}
	flags := r.comparing()
	if r.dump != nil { // prune would retry the detach for all of --wait
		flags = r.flags() + " --wait 1s"
	}
	r.shell("relay outbox prune --json --older-than " + pick(r, window, window, time.Hour).String() + flags)
}

func (r *round) repair() (code int) {
	code, _ = r.shell("relay repair --yes" + r.comparing())
	r.receive()
	return code
}

func (r *round) repairTwice() {
	healing := r.running() && r.heals // its messages could not be told from those of the second repair
	if code := r.repair(); code != 0 && code != 3 {
		r.use(repairUnfinished, "repair")
		return
	}
	if healing {
		r.use(leaderRepairs, "repair")
		return
	}
	before := r.repaired
	if r.repair(); r.repaired > before {
		noResend.failf("the second repair sent %d events", r.repaired-before)
	}
}

// killRepair kills a repair as soon as the stream grows.
func (r *round) killRepair() {
	before := r.streamInfo().State.LastSeq
	p := r.spawn(r.relay, "relay repair --yes"+r.comparing(), nil, nil)
	defer func() { _ = p.Close() }()
	r.await("the repair sends or exits", func() bool { return !p.Running() || r.streamInfo().State.LastSeq > before })
	if !p.Running() {
		return
	}
	must(p.Kill())
	for _, e := range r.where(func(e *event) bool { return e.delivered() && slices.Max(e.sequences) > before }) {
		e.unrecorded = true // the repair may have died before it wrote the receipt
	}
}

// acceptOne gives up one event by name.
func (r *round) acceptOne() {
	r.catchUp()
	if candidates := r.where(func(e *event) bool { return e.outstanding() && !e.deleted }); len(candidates) > 0 {
		r.acceptNamed(pick(r, candidates...))
	}
}

func (r *round) acceptNamed(events ...*event) {
	var numbers []string
	for _, e := range events {
		numbers = append(numbers, strconv.Itoa(e.number))
	}
	// The exit code is not 0 while other events are still missing.
	_, stdout := r.shell(fmt.Sprintf("relay accept --yes --json --only 'n IN (%s)'%s", strings.Join(numbers, ", "), r.flags()))
	var result struct{ Accepted int }
	if json.Unmarshal([]byte(stdout), &result) == nil && result.Accepted > 0 {
		for _, e := range events {
			e.givenUp = true
		}
	}
}

// acceptListed runs an accept without --only, which gives up what verify lists as unknown or earlier, and the events
// that it says may be lost.
func (r *round) acceptListed(line string) {
	// The verdicts must not change between the two commands.
	r.catchUp()
	r.awaitExpiry()
	rep := r.verify()
	if !rep.complete() {
		return
	}
	if code, _ := r.shell(line); code != 0 && code != 3 {
		return
	}
	for _, e := range r.events {
		kind := rep.kindOf(e)
		e.givenUp = e.givenUp || kind == unknown || kind == earlier
		e.givenUp = e.givenUp || e.deleted && e.slotless && rep.mayBeLost
	}
}

// advice matches a command that has a line of its own or follows a label such as "next:".
var advice = regexp.MustCompile(`(?m)(?:^|:) +(relay (?:repair|accept)(?: --[^#\n]*)?) *(?:#|$)`)

// followAdvice pastes the first printed command that needs no condition from the operator.
func (r *round) followAdvice(output string) {
	for _, match := range advice.FindAllStringSubmatch(output, -1) {
		line := strings.NewReplacer(" --yes", "", " && ", " --yes && ").Replace(match[1]) + " --yes" // each command of a line asks
		switch {
		case strings.Contains(line, "--where"), strings.Contains(line, "--only"), strings.Contains(line, "--dry-run"):
			continue
		case strings.HasPrefix(line, "relay accept"):
			r.allowState()
			r.acceptListed(line)
		default:
			r.paste(line)
		}
		return
	}
	if r.stateless && strings.Contains(output, "relay doctor") { // which prints how to create relay_state
		r.allowState()
		r.repair()
		return
	}
	recovers.failf("relay reports a fault and prints no command that leads back to exit 0")
}

// paste runs a repair. Where the stream keeps only the time of its last message, that of another publisher, or of a killed repair
// without a ledger, looks like one of a second primary. The operator knows that there is none.
func (r *round) paste(line string) {
	_, _, stderr := r.logged(line)
	mayLookLikeClone := r.removes && r.setup.Has(setups.NoState, setups.Shared)
	if mayLookLikeClone && strings.Contains(stderr, "try: relay repair --take-over") {
		r.use(looksLikeClone, "repair")
		r.shell(line + " --take-over")
	}
}

// allowState grants the privilege that accept needs.
func (r *round) allowState() {
	if r.stateless {
		r.exec(setups.AllowStateSQL(database))
		r.stateless = false
	}
}

// recover does what relay prints until it runs and both verify and status exit 0.
func (r *round) recover() {
	const mostCommands = 5
	r.correctRows()
	r.skipIssuedIDs()
	for commands := 0; ; commands++ {
		switch rep := r.verifyCaughtUp(); {
		case commands > mostCommands:
			recovers.failf("%d printed commands did not lead back to exit 0", commands)
		case rep == nil:
			r.followAdvice(r.leader.Tail())
		case rep.code == 0:
			switch code, text := r.statusAfterAudit(); {
			case code != 0:
				r.followAdvice(text)
			case r.stateLost && r.lastAudit().Unknown > 0 && r.verify().code != 0:
				// A message without a receipt has expired since the first verify. status warns of that, so the operator goes on.
			default:
				r.damaged, r.healthySince = false, len(r.events)
				return
			}
		case rep.counts[idReused] > 0: // the application would insert these again with new ids
			r.allowState()
			r.acceptNamed(r.where(func(e *event) bool { return rep.kindOf(e) == idReused })...)
		default:
			// Under a duty the leader may have sent the missing events since the first verify.
			code, text := r.shell("relay verify" + r.comparing())
			if r.checkSuccess("verify", code); code != 0 {
				r.followAdvice(text)
			}
		}
	}
}
