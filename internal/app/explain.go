package app

import (
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/relay/relay/internal/text/runbook"
)

// explainCommand prints an entry of the runbook. It takes the name as its argument, unlike the other commands.
func (a *app) explainCommand() *cli.Command {
	return a.node("explain", "print the runbook entry for a CODE from the log or relay status, an alert, or a section's title",
		a.flags(nil, 0), func(c *cli.Context) error {
			if len(a.shared.help.given) > 0 {
				printHelp(a.stdout, c.Command)
				return nil
			}
			name := strings.Join(c.Args().Slice(), " ") // a title needs no quotes
			entry, found := runbook.Lookup(name)
			if !found {
				return unknownCode(name)
			}
			lines := []string{entry.Text}
			if len(entry.See) > 0 {
				lines = append(lines, "")
			}
			for _, section := range entry.See {
				lines = append(lines, seeRunbook(section))
			}
			return a.print(strings.Join(lines, "\n") + "\n")
		})
}

func unknownCode(code string) error {
	wrong := complaint{
		key: "code", value: code, text: "want one code, as the log and relay status --json have it, an alert, or a section's title",
		try: "relay explain slot_danger",
	}
	if mayHoldSecret(code) {
		wrong.key = hiddenWord("a code")
		wrong.value = ""
	}
	if near := nearest(code, runbook.Names()); code != "" && near != "" {
		wrong.try = "relay explain " + near
	}
	return usage([]complaint{wrong})
}
