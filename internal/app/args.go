package app

import (
	"flag"
	"fmt"
	"io"
	"strings"

	"github.com/agnivade/levenshtein"
	"github.com/urfave/cli/v2"
)

// complaint is one mistake in an invocation.
type complaint struct {
	key   string // a flag with its dashes, a variable, or an argument
	value string // "" if there is none, or if it must not be shown
	text  string
	try   string
}

func (c complaint) Error() string {
	switch {
	case c.key == "":
		return c.text
	case c.value == "":
		return c.key + ": " + c.text
	case hasCredentials(c.value): // the text can quote the value, too
		return c.key + ": the value is invalid, and looks like a server's address (not shown, it may hold a secret)"
	}
	return fmt.Sprintf("%s %.200q: %s", c.key, c.value, c.text)
}

// flagOf makes a setting a flag of a command.
type flagOf struct {
	*setting
	shown bool // in the help, and to a shell that completes
}

// Names returns the names of the flag.
func (f flagOf) Names() []string { return f.names }

// IsSet reports whether the command line has the flag.
func (f flagOf) IsSet() bool { return len(f.given) > 0 }

// IsVisible reports whether the command shows the flag.
func (f flagOf) IsVisible() bool { return f.shown }

// Apply adds the flag to a set.
func (f flagOf) Apply(set *flag.FlagSet) error {
	for _, name := range f.names {
		set.Var(given{f.setting}, name, "")
	}
	return nil
}

// given collects the values of a flag. The reader checks them later, so that it can report all mistakes at once.
type given struct{ *setting }

// Set takes a value.
func (g given) Set(value string) error {
	g.setting.given = append(g.setting.given, value)
	return nil
}

// String belongs to flag.Value. Nobody uses its result.
func (g given) String() string { return "" }

// IsBoolFlag reports whether the flag can stand without a value.
func (g given) IsBoolFlag() bool { return g.bool }

// wrongFlag turns the library's error about the first flag that it cannot read into a usage error. For an unknown flag
// it suggests the nearest name. Its signature is that of cli.OnUsageErrorFunc.
func wrongFlag(c *cli.Context, err error, _ bool) error {
	name, unknown := strings.CutPrefix(err.Error(), "flag provided but not defined: -") // the error has no type
	if _, word, _ := strings.Cut(err.Error(), ": "); mayHoldSecret(word) {
		text := fmt.Sprintf("%q has no such flag: write a flag and its value as --name=value, or as two words", c.Command.HelpName)
		return usage([]complaint{{key: hiddenWord("a flag"), text: text}})
	}
	if !unknown {
		return usage([]complaint{{text: err.Error()}})
	}
	wrong := complaint{key: "--" + name, text: fmt.Sprintf("%q has no such flag", c.Command.HelpName)}
	var names []string
	for _, f := range c.Command.Flags {
		main := f.Names()[0]
		// Somebody who types tail -f asks for what --no-follow turns off, so the answer is that it is the default.
		if byDefault, is := strings.CutPrefix(main, "no-"); is && strings.HasPrefix(byDefault, name) {
			wrong.text += fmt.Sprintf(": to %s is the default, unless --%s is given", byDefault, main)
			return usage([]complaint{wrong})
		}
		names = append(names, f.Names()...)
	}
	if near := nearest(name, names); near != "" {
		wrong.text += ", did you mean --" + near + "?"
	} else {
		wrong.try = c.Command.HelpName + " --help"
	}
	return usage([]complaint{wrong})
}

// argument returns the argument of a command that takes one, which its ArgsUsage names, and complains of a missing or a
// surplus one.
func (a *app) argument(c *cli.Context) (string, error) {
	args := c.Args()
	takesOne := c.Command.ArgsUsage != ""
	if takesOne && args.Present() {
		if err := a.parseTrailingFlags(c); err != nil {
			return "", err
		}
		return args.First(), nil
	}
	missingOrUnwanted := takesOne || args.Present()
	if missingOrUnwanted && len(a.shared.help.given) == 0 {
		a.reader.complain(wrongArgument(c, args.First()))
	}
	return "", nil
}

// parseTrailingFlags parses the flags behind a command's argument, as in relay trace ID --json, because the library
// stops at the first argument. It complains of a further argument.
func (a *app) parseTrailingFlags(c *cli.Context) error {
	// The set is only the parser. Each flag writes its values into its own setting, as for those before the argument.
	behind := flag.NewFlagSet("", flag.ContinueOnError)
	behind.SetOutput(io.Discard)
	for _, f := range c.Command.Flags {
		if err := f.Apply(behind); err != nil {
			return err
		}
	}
	if err := behind.Parse(c.Args().Tail()); err != nil {
		return wrongFlag(c, err, false)
	}
	if behind.NArg() > 0 {
		a.reader.complain(wrongArgument(c, behind.Arg(0)))
	}
	return nil
}

// wrongArgument complains about an argument too many, or about one that is missing.
func wrongArgument(c *cli.Context, argument string) complaint {
	wrong := complaint{key: "argument", value: argument, text: fmt.Sprintf("%q takes no arguments", c.Command.HelpName)}
	if wanted := c.Command.ArgsUsage; wanted != "" {
		wrong.text = fmt.Sprintf("%q takes one argument: %s", c.Command.HelpName, wanted)
	}
	if mayHoldSecret(argument) {
		wrong.key = hiddenWord("an argument")
		wrong.value = ""
	}
	return wrong
}

// noCommand handles a command line that names no command to run. It prints the help, or suggests the nearest name.
func (a *app) noCommand(c *cli.Context) error {
	path := c.Command.HelpName
	switch name := c.Args().First(); {
	case len(a.shared.help.given) > 0 && name == "":
		printHelp(a.stdout, c.Command)
		return nil
	case name == "":
		printHelp(a.stderr, c.Command)
		return &exitError{code: exitUsage, err: fmt.Errorf("a command is missing after %q", path)}
	case mayHoldSecret(name):
		return usage([]complaint{{key: hiddenWord("an argument"), text: "there is no such command", try: path + " --help"}})
	default:
		var names []string
		for _, sub := range c.Command.Subcommands {
			names = append(names, sub.Name)
		}
		_, below, _ := strings.Cut(path+" "+name, " ") // the words after "relay"
		wrong := complaint{text: fmt.Sprintf("there is no command %q", below), try: path + " --help"}
		if near := nearest(name, names); near != "" {
			wrong.try = correctedCommand(path, name, near, a.args)
		}
		return usage([]complaint{wrong})
	}
}

// correctedCommand returns the fix for a misspelt name of a command below path. The arguments behind that name are not
// parsed, and may hold a secret. So the fix is a command only if there are none.
func correctedCommand(path, misspelt, meant string, args []string) string {
	if args[len(args)-1] == misspelt {
		return path + " " + meant
	}
	return fmt.Sprintf("run the same command with %q in place of %q", meant, misspelt)
}

// nearest returns the candidate that is most likely meant by a misspelt word, or "".
func nearest(word string, candidates []string) string {
	best := ""
	distance := max(2, len(word)/3) + 1 // the best so far; a candidate must be nearer
	for _, c := range candidates {
		d := levenshtein.ComputeDistance(strings.ToLower(word), strings.ToLower(c))
		if strings.HasPrefix(c, word) { // an abbreviation, such as -y for --yes
			d = 0
		}
		if d < distance {
			best = c
			distance = d
		}
	}
	return best
}
