// Package app is relay's command line: one file per command, and the only place that handles flags, environment
// variables, signals and exit codes.
//
// An invocation has four steps. Only the last one connects to a server:
//
//	scan       find unknown commands, flags and arguments                                 args.go
//	settings   read flags, else variables, else defaults; parse and bound each value      setting.go, clean.go, flags.go
//	check      validate values that depend on each other, in the packages' own Validate
//	run        connect, do the work, answer on stdout                                     the command's file
//
// The mistakes of the first two steps are reported together, with exit code 2. A command returns an error, which can
// carry one of the exit codes in exit.go.
package app
