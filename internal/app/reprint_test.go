package app

import (
	"strings"
	"testing"

	"github.com/relay/relay/internal/consumer/effects"
)

func TestPrintedInboxCommandOmitsAURLThatTheVariableHas(t *testing.T) {
	t.Parallel()
	const address = "postgres://u:hunter2@127.0.0.1:1/a"
	for variable, want := range map[string]string{address: "", address + "b": " --inbox-url URL"} {
		a := &app{reader: &reader{env: map[string]string{"RELAY_INBOX_URL": variable}, sources: map[string]string{}}}
		s := newInboxURL("`URL`")
		s.given = []string{address}
		if got := a.readInbox(s).address; got != want {
			t.Errorf("beside %s: %q, want %q", variable, got, want)
		}
	}
}

// Without a database URL, inbox redeliver does not read the stored set-up, in which verify has found the stream.
func TestPrintedRedeliverFindsTheStream(t *testing.T) {
	t.Parallel()
	check := effectCheck{}
	check.Stream = "PAYMENTS"
	check.stored.Tables = []string{"public.outbox"} // a set-up is stored
	if line := check.redeliverLine(&effects.Balance{Name: "billing"}); !strings.HasSuffix(line, " --stream PAYMENTS") {
		t.Error(line)
	}
}

func TestPrintedCommandsHoldNoPassword(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		"postgres://h/d?Password=x", "postgres://h/d?pwd=x", "postgres://h/d?sslpassword=x", "postgres://h/d?password=x;y",
		"postgres://u:1?x@h/d", "jdbc:postgresql://h/d?password=x", "Host=h;Password=x",
	} {
		if !holdsPassword(text) {
			t.Errorf("%s would be printed", text)
		}
	}
	// Any URL of a list can hold one.
	for text, want := range map[string]bool{
		"nats://a,nats://user:hunter2@b": true, "nats://a:4222,token@b:4222": true, "nats://token@a": true, "postgres://u:7/hunter2@db": true,
		"postgres://u@db,u:hunter2@other/shop": true, "nats://a:4222,nats://b:4222": false, "postgres://u@db/shop": false,
	} {
		if holdsPassword(text) != want {
			t.Errorf("%s: want %t", text, want)
		}
	}
}
