package app

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/text/human"
)

// Programs find in a JSON log what people find in the other, each value in the same form.
func TestJSONLog(t *testing.T) {
	t.Parallel()
	var b bytes.Buffer
	newLogger(&b, human.OutputStyle{}, "info", "json", servers.Config{}.Typed).Info("x", "backoff", 1500*time.Millisecond, "lsn", pglogrepl.LSN(16), "events_waiting", 3)
	for _, want := range []string{`"level":"INFO"`, `"backoff":"1.5s"`, `"lsn":"0/10"`, `"events_waiting":3`} {
		if !strings.Contains(b.String(), want) {
			t.Errorf("no %s in %s", want, b.String())
		}
	}
}

func TestAdviceIsRepeatedAtTimes(t *testing.T) {
	t.Parallel()
	a, now := &advice{}, time.Now()
	var due []int
	for i := 1; i <= 30; i++ {
		now = now.Add(5 * time.Second)
		if i == 25 {
			now = now.Add(2 * time.Minute) // this fault is another one
		}
		if a.due("relay repair", now) {
			due = append(due, i)
		}
	}
	if !slices.Equal(due, []int{1, 11, 21, 25}) || !a.due("another", now) {
		t.Errorf("due %v", due)
	}
}

func TestLogNamesTheRunbook(t *testing.T) {
	t.Parallel()
	var b bytes.Buffer
	log := newLogger(&b, human.OutputStyle{}, "info", "text", servers.Config{}.Typed).With("slot", "s")
	log.Warn("publishing is paused, trying again", "code", "refused")
	log.Info("publishing resumed")
	log.Warn("what nobody knows")
	lines := strings.Split(b.String(), "\n")
	if !strings.Contains(lines[0], "slot=s code=refused runbook=docs/runbook.md#stalled") ||
		strings.Contains(lines[1]+lines[2], "runbook") {
		t.Error(b.String())
	}

	// A halt without a code names the section of its exit code.
	var uncoded strings.Builder
	report(&uncoded, human.OutputStyle{}, &exitError{exitTable, errors.New("no code")}, servers.Config{}.Typed)
	_, command, _ := strings.Cut(strings.TrimSpace(uncoded.String()), "see: relay ")
	if got := relay(t, nil, command); !strings.HasPrefix(got.stdout, "### Exit 6") {
		t.Errorf("%s leads to %+v", &uncoded, got)
	}
}
