package app

import (
	"strings"
	"testing"

	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/text/human"
)

func TestFixTellsCommandsFromSentences(t *testing.T) {
	t.Parallel()
	cases := map[string]string{
		"relay --help":             "try: relay --help --slot s",
		"relay trace abc":          "try: relay trace abc --slot s",
		"relay repair  # it asks":  "try: relay repair --slot s  # it asks",
		"nats stream ls":           "try: nats stream ls",
		"DROP PUBLICATION p;":      "in psql: DROP PUBLICATION p;",
		"BEGIN; SELECT 1; COMMIT;": "in psql: BEGIN; SELECT 1; COMMIT;",
	}
	for _, sentence := range []string{
		"relay keeps retrying", "relay repair sends them", "NATS must be upgraded", "3 replicas help",
		"relay slot create adds it", "relay repair --where true sends them", "relay run (or a standby) continues",
	} {
		cases[sentence] = sentence
	}
	for _, c := range (&app{shared: newSharedSettings()}).commands() {
		cases["relay "+c.Name] = "try: relay " + c.Name + " --slot s"
	}
	cfg := servers.Config{Flags: []servers.Flag{{Name: "slot", Value: "s"}}}
	for fix, want := range cases {
		var got strings.Builder
		printFix(&got, human.OutputStyle{}, cfg.Typed(fix), 0)
		if got.String() != want+"\n" {
			t.Errorf("%q is printed as %q, want %q", fix, got.String(), want)
		}
	}
}
