// Package app is relay's command line: one file per command, and the only place that handles flags, relay's environment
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
//
// # Commands
//
// A command's file has its flags, its text and the keys of its JSON. Further files of a command begin with its name,
// as tail_search.go does. The package on the right does the work, and checkup also has the text of its two commands:
//
//	run.go, relay.go      relay run: its flags; its listener and last log line     internal/workflow
//	setup.go, reset.go    relay setup, and its --reset                             internal/workflow
//	outbox.go, prune.go   relay outbox create, ddl and prune                       internal/workflow, retention
//	slot.go, stream.go    relay slot and relay stream                              internal/workflow, slot, stream
//	status.go, doctor.go  relay status and relay doctor                            internal/health/checkup
//	verify.go, trace.go   relay verify and relay trace                             internal/workflow, balance
//	repair.go, accept.go  relay repair and relay accept                            internal/workflow, balance
//	tail.go               relay tail                                               stream
//	inbox.go              relay inbox dead and retry                               inbox
//	inbox_discard.go      relay inbox discard                                      inbox
//	inbox_redeliver.go    relay inbox redeliver                                    internal/consumer/effects
//	inbox_verify.go       --inbox-url of verify; inbox_trace.go has that of trace  internal/consumer/effects
//	inbox_watch.go        relay inbox watch                                        internal/consumer/watcher
//	explain.go            relay explain                                            internal/text/runbook
//	completion.go         relay completion
//	version.go            relay version
//
// inbox_transactions.go and inbox_warnings.go belong to --inbox-url of verify, too.
//
// # Shared files
//
//	app.go                   Main and Run, and the list of commands
//	flags.go                 the flags that all commands accept
//	postgres.go, nats.go     the settings of the two connections
//	env.go                   the warning of an unknown variable
//	help.go, help_layout.go  how the help is printed; its sections and examples
//	print.go, exit.go        how an answer and an error are printed
//	reprint.go, secrecy.go   which flags a printed command repeats, and which values it hides
//	confirm.go               the question before a command changes or destroys something
//	log.go, runbook.go       the log's formats; its references to the runbook, and how often it repeats advice
//	deprecated.go            the JSON log's former keys
//	signals.go, crash.go     how the process ends at a signal, and at a panic
//
// The tests here need no server. Those that run the commands are in test/commands:
//
//	go test ./internal/app ./test/commands
package app
