package app

import (
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/relay/relay/internal/text/human"
)

// printHelp writes what a command does, its examples, and the commands below it or its flags.
func printHelp(w io.Writer, c *cli.Command) {
	path := c.HelpName
	_, _ = fmt.Fprintln(w, strings.Join(human.Wrap(path+": "+c.Usage, helpWidth-len("  ")), "\n  "))
	if len(c.Subcommands) == 0 {
		_, _ = fmt.Fprintf(w, "\n%s [flags]\n", strings.TrimSpace(path+" "+c.ArgsUsage))
		printExample(w, "Example", examples[path])
		printFlags(w, c)
		return
	}
	_, _ = fmt.Fprintf(w, "\n%s COMMAND [flags]\n", path)
	printExample(w, "Start here", examples[path])
	printCommands(w, c)
	_, _ = fmt.Fprintf(w, "\n%s COMMAND --help shows the flags and their variables.\n", path)
}

func printExample(w io.Writer, heading string, lines []string) {
	if len(lines) > 0 {
		_, _ = fmt.Fprintf(w, "\n%s:\n  %s\n", heading, strings.Join(lines, "\n  "))
	}
}

// printFlags lists the flags of a command by section, each with its variable.
func printFlags(w io.Writer, c *cli.Command) {
	texts := map[string]string{}
	for _, shown := range c.VisibleFlags() {
		f := shown.(flagOf)
		texts[sectionOf(f.setting)] += f.String()
	}
	for _, section := range flagSections {
		if text := texts[section.heading]; text != "" {
			_, _ = fmt.Fprintf(w, "\n%s:\n%s", section.heading, text)
		}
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

// printCommands lists the commands that can be run below c, each with a summary. The help of relay itself groups them
// by task, and ends with those that belong to no task. That of a family, such as relay slot, has one list.
func printCommands(w io.Writer, c *cli.Command) {
	var rest []string
	summaries := map[string]string{}
	width := 0
	for name, leaf := range leaves(c.Subcommands) {
		summaries[name], _, _ = strings.Cut(leaf.Usage, ";") // the command's own help has the details
		rest = append(rest, name)
		width = max(width, len(name))
	}
	indent := len("  ") + width + len("  ")
	list := func(heading string, names []string) {
		_, _ = fmt.Fprintf(w, "\n%s:\n", heading)
		for _, name := range names {
			_, _ = fmt.Fprintf(w, "  %-*s  %s\n", width, name,
				strings.Join(human.Wrap(summaries[name], helpWidth-indent), "\n"+strings.Repeat(" ", indent)))
		}
	}
	if c.HelpName != "relay" {
		list("Commands", rest)
		return
	}
	for _, task := range tasks {
		list(task.heading, task.names)
		rest = slices.DeleteFunc(rest, func(name string) bool { return slices.Contains(task.names, name) })
	}
	list("Other commands", rest)
}

// usage returns the flag with a placeholder for its value, and its help without backquotes. The placeholder is the word
// that the help has in backquotes: "`name` of the stream" gives --stream NAME. A word that is itself a permitted value
// keeps its case, as in --partition-by day.
func (s *setting) usage() (synopsis, help string) {
	value := ""
	help = s.help
	if before, rest, ok := strings.Cut(s.help, "`"); ok {
		name, after, _ := strings.Cut(rest, "`")
		value = " " + strings.ToUpper(name)
		help = before + name + after
		if slices.Contains(s.choices, name) {
			value = " " + name
		}
	}
	if s.bool {
		value = ""
	}
	return "--" + s.name + value, help
}

// String returns the help of a flag: a line with its name, its default and its variables, and below that what it is
// for.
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
