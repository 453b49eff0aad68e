package app

import (
	"context"
	"io"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/text/human"
)

// Main runs the program with the arguments (the first is its own name) and returns its exit code. stdout gets the
// answer, stderr the log and the errors; environ is as of os.Environ. When ctx ends, a command stops as at a signal.
func Main(ctx context.Context, args []string, stdout, stderr io.Writer, environ []string) int {
	crashBySignal(parseEnviron(environ))
	return start(ctx, args, stdout, stderr, environ, true)
}

// Run is Main without its changes to the whole process. Invocations share nothing, so a test can run several at a time.
func Run(ctx context.Context, args []string, stdout, stderr io.Writer, environ []string) int {
	return start(ctx, args, stdout, stderr, environ, false)
}

func start(ctx context.Context, args []string, stdout, stderr io.Writer, environ []string, ownsProcess bool) int {
	a := &app{
		stdout: stdout, stderr: stderr, shared: newSharedSettings(), ownsProcess: ownsProcess,
		reader: &reader{env: parseEnviron(environ), sources: map[string]string{}},
	}
	err := a.run(ctx, args)
	return report(stderr, human.StyleOf(stderr, a.reader.env), err, servers.Config{Flags: a.reprinted()}.Typed)
}

// app is one invocation.
type app struct {
	stdout, stderr io.Writer
	ownsProcess    bool // the invocation may change settings of the whole process
	shared         *sharedSettings
	reader         *reader
	args           []string   // the command line as the library gets it: run rewrites relay help and relay --version
	own            []*setting // of all commands; command collects them
	tree           []*cli.Command
}

// run builds the tree of commands, and runs the one that args name. It leaves the printing of an error to its caller.
func (a *app) run(ctx context.Context, args []string) error {
	a.args = slices.Clone(args)
	switch {
	case len(args) > 1 && args[1] == "help": // relay help run: relay run --help
		a.args = append(slices.Delete(a.args, 1, 2), "--help")
	case len(args) == 2 && (args[1] == "--version" || args[1] == "-v"):
		a.args[1] = "version"
	}
	a.tree = a.commands()
	root := &cli.App{
		Name: "relay", Usage: "publish a PostgreSQL transactional outbox to NATS JetStream, in commit order",
		Commands: a.tree,
		Flags:    a.flags(nil, 0), Action: a.noCommand, OnUsageError: wrongFlag, BashComplete: a.complete, EnableBashCompletion: true,
		Writer: a.stdout, ErrWriter: a.stderr, HideVersion: true,
		HideHelp:       true, // the library's own flag is a global variable, which invocations would share
		ExitErrHandler: func(*cli.Context, error) {},
	}
	return root.RunContext(ctx, a.args)
}

func (a *app) commands() []*cli.Command {
	return []*cli.Command{
		a.runCommand(), a.statusCommand(), a.doctorCommand(), a.setupCommand(), a.verifyCommand(), a.repairCommand(), a.acceptCommand(),
		a.traceCommand(), a.tailCommand(), a.explainCommand(), a.outboxCommand(), a.inboxCommand(),
		a.slotCommand(), a.streamCommand(), a.completionCommand(), a.versionCommand(),
	}
}

// work is what a command does once all settings are right. c has the stored set-up in place of the defaults.
type work func(ctx context.Context, c common) error

// command returns a command that does something, as opposed to a family of commands. It shows and reads the shared
// settings of the groups, and its own.
//
// The command works in two phases, so that all mistakes in the settings are reported before anything connects to a
// server. First the function read parses the command's own settings, and returns the work. Its argument has only the
// set-up that flags and variables give, and read may add to it. If nothing was wrong, the stored set-up is then filled
// in, and the work runs.
func (a *app) command(name, usageText string, groups group, own []*setting, read func(given *common) work) *cli.Command {
	for _, s := range own {
		if !slices.Contains(a.own, s) { // the commands of a family can share a setting
			a.own = append(a.own, s)
		}
	}
	groups |= groupLog
	return a.node(name, usageText, a.flags(own, groups), func(c *cli.Context) error {
		argument, err := a.argument(c)
		if err != nil {
			return err
		}
		if len(a.shared.help.given) > 0 {
			printHelp(a.stdout, c.Command)
			return nil
		}
		common := a.readShared(groups)
		common.argument = argument
		do := read(&common)
		for _, doubt := range a.reader.doubts {
			common.log.Warn("a setting may not mean what was intended",
				"code", finding.SettingAmbiguous, "reason", doubt.Error())
		}
		if err := usage(a.reader.complaints); err != nil {
			return err
		}
		if common, err = a.resolve(c.Context, groups, common); err != nil {
			return err
		}
		if err = do(c.Context, common); err != nil {
			return common.pipeline().AdviseOnLostStream(c.Context, err)
		}
		return nil
	})
}

// readShared makes the logger, warns of unknown variables, and parses the shared settings of the groups. The mistakes
// are collected in a.reader.
func (a *app) readShared(groups group) common {
	level := a.reader.oneOf(a.shared.logLevel)
	format := a.reader.oneOf(a.shared.logFormat)
	style := human.StyleOf(a.stderr, a.reader.env)
	onTerminal := style.Width > 0
	if format == "" && onTerminal {
		format = logPeople
	}
	flags := a.reprinted()
	log := newLogger(a.stderr, style, level, format, servers.Config{Flags: flags}.Typed)
	warnUnknown(log, a.reader.env, a.envNames())
	c := a.shared.read(a.reader, groups)
	c.log = log
	c.logJSON = format == logJSON
	c.Flags = flags
	return c
}

// family returns a command that only has other commands below it.
func (a *app) family(name, usageText string, members ...*cli.Command) *cli.Command {
	c := a.node(name, usageText, a.flags(nil, 0), a.noCommand)
	c.Subcommands = members
	return c
}

func (a *app) node(name, usageText string, flags []cli.Flag, action cli.ActionFunc) *cli.Command {
	return &cli.Command{
		Name: name, Usage: usageText, Flags: flags, Action: action,
		OnUsageError: wrongFlag, BashComplete: a.complete, HideHelp: true,
	}
}

// flags returns the flags of a command: its own, and all shared ones. It shows those of the groups.
func (a *app) flags(own []*setting, groups group) []cli.Flag {
	var all []cli.Flag
	for _, s := range slices.Concat(own, a.shared.all) {
		all = append(all, flagOf{s, s.group == 0 || groups&s.group != 0})
	}
	return append(all, flagOf{a.shared.help, true})
}

func (a *app) envNames() []string {
	var names []string
	for _, s := range slices.Concat(a.shared.all, a.own) {
		names = append(names, s.env...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}
