// Package app is relay's command line: one file per command, and the only place that handles flags, environment
// variables, signals and exit codes.
//
// An invocation has four steps. The first two connect to no server:
//
//	scan       find unknown commands, flags and arguments                         args.go
//	settings   read flags, else variables, else defaults; parse and bound them    setting.go, clean.go, flags.go
//	resolve    take the stored set-up for the settings that were not given        stored.go
//	run        do the work, and answer on stdout                                  the command's file
//
// The mistakes of the first two steps are reported together, with exit code 2. A command returns an error, which can
// carry one of the exit codes in exit.go.
package app
