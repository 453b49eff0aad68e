package commands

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
