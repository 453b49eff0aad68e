package checkup

import (
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/stream"
)

// TestLinesForAShell types what is printed about a stream with a name that somebody else chose: a shell has to hand
// over the name as it is, and to run nothing else.
func TestLinesForAShell(t *testing.T) {
	t.Parallel()
	const name = "A'b\"$(echo\tx)`y`;z|\\"
	base := func() NATS {
		return NATS{
			Servers: "nats://h:4222", StreamName: name, Template: "it's$x.{topic}", ServerVersion: "2.15.3", MaxPayload: 1 << 20,
			Account: &stream.Account{}, User: &stream.User{}, Tail: &Tail{Read: 3},
		}
	}
	sick := base()
	sick.Stream = &stream.State{
		Name: name, Subjects: []string{"other"}, Storage: "file", Retention: "limits", Discard: "old", Replicas: 1, Leader: "n1", NoAck: true,
		MaxAge: 1, MaxMsgsPerSubject: 1, MaxMsgs: 10, Messages: 10, MaxMsgSize: 10,
	}
	lines := []string{sick.JudgePayload(1<<20, "rows")[0].Fix}
	unlimited := checklistFacts{stream: &stream.State{Name: name}}
	for _, check := range slices.Concat(sick.Findings(), unlimited.judgeStream()) {
		lines = append(lines, strings.Split(check.Fix, "\n")...)
	}
	typed := 0
	for _, line := range lines {
		isCommand := strings.HasPrefix(line, "nats ") || strings.HasPrefix(line, "relay ")
		if !isCommand || line == "relay stream accept" { // that one takes the name from the stored set-up
			continue
		}
		typed++
		out, err := exec.CommandContext(t.Context(), "sh", "-c", `nats() { printf '%s\0' "$@"; }; relay() { nats "$@"; }; `+line).Output() //nolint:gosec // that is the test
		if err != nil || !slices.Contains(strings.Split(string(out), "\x00"), name) {
			t.Errorf("a shell makes %q of %s, %v", out, line, err)
		}
	}
	if typed < 6 {
		t.Errorf("only %d lines to type in %q", typed, lines)
	}
}
