// Package commands tests what relay's commands accept and print. It calls them in the test's process, through app.Run.
// Its files begin with:
//
//	usage, completion, version  mistakes in flags and variables, secrets, the help, and the shells' completion
//	newcomer                    the first commands of a new user, in their order
//	setup                       relay setup: the table's constraint, the stream's flags and limits, and other relays
//	run                         relay run: its listener, log and page, and its readiness during outages
//	status, doctor              the findings of both commands, and what it costs to get them
//	repair                      when relay repair refuses, and what it advises; test/evidence tests what it sends
//	tail, trace                 relay tail and relay trace
//	inbox                       all of relay inbox, and what verify and trace say about a consumer's effects
//	advice                      printed commands and statements, which the tests paste
//	rights                      the NATS permissions and the address rules of docs/security.md
//	runbook                     relay explain, and whether the runbook has each code and metric
//	helpers                     no tests: a command's call, the world, pasting, and a terminal
//
// Many tests begin with newWorld, which sets up an outbox, a slot and a stream on the shared servers. newBilling adds
// a consumer, and newDoctorWorld is for a table of doctor's findings. The helper relay runs one command, and applies
// package harms to its output. A test that needs a private name of internal/app lies there, and has no server.
// internal/workflow tests --reset and the stored set-up.
package commands
