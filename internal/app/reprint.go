package app

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/relay/relay/internal/servers"
)

// reprint says which printed commands repeat a flag that is a command's own. Every command repeats the shared flags.
type reprint int

const (
	toSameCommand reprint = iota // the command that was given the flag
	toAnyCommand                 // each command with a flag of this name, which means the same to all of them
	toNoCommand                  // the flag confirms or limits one call, and the next call is a new decision
)

// reprinted returns the flags of the command line that printed commands repeat: the shared ones, except those of output
// and log, and then the command's own.
func (a *app) reprinted() (flags []servers.Flag) {
	for _, set := range a.shared.all {
		if aboutOutput := set.group&(groupOutput|groupLog) != 0; !aboutOutput {
			flags = append(flags, a.reader.printable(set, "")...)
		}
	}
	for _, set := range a.own {
		for _, command := range set.reprintedBy(a.tree, "") {
			flags = append(flags, a.reader.printable(set, command)...)
		}
	}
	return flags
}

// reprintedBy returns the names of the commands that repeat the setting's flag. It searches the commands and those
// below them, and family is the beginning of their names, such as "slot ".
func (s *setting) reprintedBy(commands []*cli.Command, family string) (names []string) {
	repeats := func(f cli.Flag) bool {
		other := f.(flagOf).setting
		if s.reprint == toAnyCommand {
			return other.name == s.name
		}
		return s.reprint == toSameCommand && other == s
	}
	for _, c := range commands {
		if slices.ContainsFunc(c.Flags, repeats) {
			names = append(names, family+c.Name)
		}
		names = append(names, s.reprintedBy(c.Subcommands, family+c.Name+" ")...)
	}
	return names
}

// printable returns a setting's flags as a printed command repeats them. The command is "" for all commands.
//
// A placeholder stands for a secret, because a command without the flag would use another server or account. If a
// variable has the same secret, the command needs no flag.
func (r *reader) printable(s *setting, command string) (flags []servers.Flag) {
	for _, value := range s.effectiveFlags() {
		if s.hides(value) && r.variableHas(s, value) {
			continue
		}
		flag := s.flagFor(value)
		flag.Command = command
		if !slices.Contains(flags, flag) {
			flags = append(flags, flag)
		}
	}
	return flags
}

// flagFor returns the flag that gives the setting a value, with a placeholder for a secret.
func (s *setting) flagFor(value string) servers.Flag {
	switch {
	case value != "" && s.hides(value):
		return servers.Flag{Name: s.name, Value: s.placeholder()}
	case s.bool && value == "true":
		return servers.Flag{Name: s.name}
	case s.bool, value == "": // a switch takes a value only in this form, and an empty value stays visible in it
		return servers.Flag{Name: s.name + "=" + value}
	}
	return servers.Flag{Name: s.name, Value: value}
}

// placeholder returns the word by which the help refers to a secret, such as PASSWORD. The help of another setting can
// have a pattern that would pass for a value, such as NAME=TEXT.
func (s *setting) placeholder() string {
	if s.secrecy == publicValue {
		return "VALUE"
	}
	synopsis, _ := s.usage()
	_, word, _ := strings.Cut(synopsis, " ")
	return word
}

// variableHas reports whether the setting would have the value of a flag without that flag, too.
func (r *reader) variableHas(s *setting, text string) bool {
	withoutFlag := *s
	withoutFlag.given = nil
	values, _ := r.lookUp(&withoutFlag)
	return slices.Equal(values, []string{s.fromFlag(text)})
}
