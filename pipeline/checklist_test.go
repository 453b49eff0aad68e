package pipeline

import (
	"io"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/stream"
)

// checklistFlags returns the flags of relay setup and relay run that the production checklist names, also by their variables.
// The Go form of relay outbox create is outbox.Create, with options of its own.
func checklistFlags(t *testing.T) (flags []string) {
	t.Helper()
	page, err := os.ReadFile("../docs/production.md")
	if err != nil {
		t.Fatal(err)
	}
	names := regexp.MustCompile(`--[a-z][a-z-]+|[A-Z]+(?:_[A-Z]+)+`)
	named := names.FindAllString(string(page), -1)
	for _, command := range []string{"setup", "run"} {
		var help strings.Builder
		if code := app.Run(t.Context(), []string{"relay", command, "--help"}, &help, io.Discard, nil); code != 0 {
			t.Fatalf("relay %s --help: exit code %d", command, code)
		}
		for _, line := range regexp.MustCompile(`(?m)^  --.*`).FindAllString(help.String(), -1) {
			spellings := names.FindAllString(line, -1)
			if slices.ContainsFunc(spellings, func(s string) bool { return slices.Contains(named, s) }) {
				flags = append(flags, spellings[0])
			}
		}
	}
	if !slices.Contains(flags, "--retention") || !slices.Contains(flags, "--nats-tls-ca") {
		t.Fatalf("a flag or a variable of the checklist was overlooked: %s", flags)
	}
	slices.Sort(flags)
	return slices.Compact(flags)
}

// An embedded relay can follow the checklist: each of its flags has a field, and the field reaches the workflows.
func TestConfigHasEveryFlagOfTheChecklist(t *testing.T) {
	t.Parallel()
	_, authority, err := sandbox.Certificate()
	if err != nil {
		t.Fatal(err)
	}
	file := func(content []byte) string {
		path := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	fields := map[string]Config{
		"--database-url":       {DatabaseURL: "postgres://relay@db1,db2/shop"},
		"--nats-url":           {NATS: stream.ConnConfig{URL: "tls://n1:4222"}},
		"--nats-tls-ca":        {NATS: stream.ConnConfig{TLSCA: file(authority)}},
		"--nats-user":          {NATS: stream.ConnConfig{User: "relay"}},
		"--nats-password-file": {NATS: stream.ConnConfig{User: "relay", PasswordFile: file([]byte("secret"))}},
		"--table":              {Tables: []string{"booking.events"}},
		"--slot":               {Slot: "booking"},
		"--publication":        {Publication: "booking"},
		"--stream":             {Stream: "BOOKING"},
		"--subject":            {Subject: "booking.{topic}"},
		"--replicas":           {Replicas: 3},
		"--max-age":            {MaxAge: 7 * 24 * time.Hour},
		"--max-bytes":          {MaxBytes: 168e9},
		"--ordered-ids":        {OrderedIDs: true},
		"--on-slot-lost":       {RepairLostSlot: true},
		"--retention":          {Retention: 72 * time.Hour},
		"--yield-after":        {YieldAfter: 10 * time.Second},
		"--on-poison":          {Park: true},
		"--failover":           {Failover: true},
		"--confirm-delay":      {ConfirmDelay: 130 * time.Second},
		"--audit-sweep-rate":   {AuditSweepRate: 4e6},
	}
	defaults, err := New(Config{})
	if err != nil {
		t.Fatal(err)
	}
	for _, flag := range checklistFlags(t) {
		if flag == "--listen" {
			continue // the service mounts Handler on a listener of its own
		}
		config, found := fields[flag]
		if !found {
			t.Errorf("the checklist names %s: give Config a field for it, and add that here", flag)
			continue
		}
		p, err := New(config)
		if err != nil {
			t.Errorf("%s: %v", flag, err)
		} else if sameSettings(p, defaults) {
			t.Errorf("the field for %s has no effect", flag)
		}
	}
	if again, err := New(Config{}); err != nil || !sameSettings(again, defaults) {
		t.Errorf("even equal configurations differ, so this test proves nothing: %v", err)
	}
}

// sameSettings compares what two pipelines pass to the workflows, except for functions, which are never equal.
func sameSettings(a, b *Pipeline) bool {
	options := cmp.Options{
		cmp.Exporter(func(reflect.Type) bool { return true }),
		cmp.FilterPath(func(p cmp.Path) bool { return p.Last().Type().Kind() == reflect.Func }, cmp.Ignore()),
	}
	return cmp.Equal(a.flow, b.flow, options) && cmp.Equal(a.options, b.options, options)
}
