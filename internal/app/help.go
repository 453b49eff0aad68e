package app

import (
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/relay/relay/internal/human"
)

// printHelp writes what a command does, the commands below it and its flags by category, each with its variable.
func printHelp(w io.Writer, c *cli.Command) {
	path := c.HelpName
	_, _ = fmt.Fprintln(w, strings.Join(human.Wrap(path+": "+c.Usage, helpWidth), "\n  "))
	if len(c.Subcommands) > 0 {
		_, _ = fmt.Fprintf(w, "\n%s COMMAND [flags]\n\nCommands:\n", path)
		printCommands(w, c)
		_, _ = fmt.Fprintf(w, "\n%s COMMAND --help shows the flags and their variables.\n", path)
		return
	}
	_, _ = fmt.Fprintf(w, "\n%s [flags]\n", strings.TrimSpace(path+" "+c.ArgsUsage))
	category := ""
	for _, shown := range c.VisibleFlags() {
		f := shown.(flagOf)
		if next := f.group.category(); next != category {
			category = next
			_, _ = fmt.Fprintf(w, "\n%s\n", category)
		}
		_, _ = io.WriteString(w, f.String())
	}
}

// helpWidth is where a line of help ends.
const helpWidth = 80

// leaves yields the commands that can be run, with their full names.
func leaves(commands []*cli.Command) iter.Seq2[string, *cli.Command] {
	return func(yield func(string, *cli.Command) bool) {
		for _, c := range commands {
			if len(c.Subcommands) == 0 && !yield(c.Name, c) {
				return
			}
			for _, leaf := range c.Subcommands {
				if !yield(c.Name+" "+leaf.Name, leaf) {
					return
				}
			}
		}
	}
}

// printCommands lists what can be run below a command.
func printCommands(w io.Writer, c *cli.Command) {
	var names, usages []string
	for name, leaf := range leaves(c.Subcommands) {
		names, usages = append(names, name), append(usages, leaf.Usage)
	}
	width := 0
	for _, name := range names {
		width = max(width, len(name))
	}
	for i, name := range names {
		indent := len("  ") + width + len("   ")
		_, _ = fmt.Fprintf(w, "  %-*s   %s\n", width, name,
			strings.Join(human.Wrap(usages[i], helpWidth-indent), "\n"+strings.Repeat(" ", indent)))
	}
}

// usage returns the flag with a placeholder for its value, and its help as plain text.
func (s *setting) usage() (synopsis, help string) {
	value, help := "", s.help
	if before, rest, ok := strings.Cut(s.help, "`"); ok {
		name, after, _ := strings.Cut(rest, "`")
		value, help = " "+strings.ToUpper(name), before+name+after
		if slices.Contains(s.choices, name) {
			value = " " + name
		}
	}
	if s.bool {
		value = ""
	}
	return "--" + s.name + value, help
}

// String returns the help of a flag: its name and where else it may stand, and below what it is for.
func (f flagOf) String() string {
	s := f.setting
	synopsis, help := s.usage()
	var notes []string
	if s.def != "" {
		notes = append(notes, "default "+s.def)
	}
	if len(s.env) > 0 {
		notes = append(notes, "$"+strings.Join(s.env, ", $"))
	}
	note := ""
	if len(notes) > 0 {
		note = "  (" + strings.Join(notes, "; ") + ")"
	}
	const indent = "        "
	return fmt.Sprintf("  %s%s\n%s%s\n", synopsis, note, indent, strings.Join(human.Wrap(help, helpWidth-len(indent)), "\n"+indent))
}
