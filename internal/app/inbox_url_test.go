package app

import (
	"testing"
)

func TestRepeatedInboxURLWarns(t *testing.T) {
	t.Parallel()
	const first = " --inbox-url postgres://u:hunter2@127.0.0.1:1/a"
	const last = " --inbox-url postgres://u:hunter2@127.0.0.1:1/b"
	for _, command := range []string{
		"verify", "trace 1", "inbox dead", "inbox retry --consumer c --all", "inbox discard --consumer c --event 1",
		"inbox redeliver --consumer c",
	} {
		twice := relay(t, nowhere, command+first+last)
		shows(t, twice, "code=setting_ambiguous", "--inbox-url: given 2 times, and only the last counts")
		omits(t, twice, "hunter2")
		omits(t, relay(t, nowhere, command+last), "setting_ambiguous")
	}
}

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
