// Package test is the map of the tests that run whole relays on real servers. Many of them repeat a fault from public
// bug reports of similar software. delivery/smoke_test.go is the shortest complete test, and the place to start.
//
// # Subjects
//
// Each subject is a package, whose comment lists its files:
//
//	delivery     an event's way from the commit to the stream, also through faults of both servers
//	evidence     verify, both repairs and the audit, after losses, failovers and restores
//	retention    the deletion of delivered rows, and partitions
//	environment  other programs' tables, other roles, versions, providers and proxies
//	commands     what the commands accept and print: flags, status, doctor, tail, trace, and all of relay inbox
//	manual       the steps that a page of the manual prints
//	upgrade      the data, flags and consumers of earlier releases
//	clients      the packages for Python and TypeScript
//
// # Helpers
//
// A helper stays in its subject's folder until a second folder needs it. Then it goes to the lowest layer that fits:
//
//	internal/sandbox  servers, proxies, waits and the three runs; it knows nothing of relay
//	rig               relay as a process, without package testing, so that chaos and the oracle can use it, too
//	harness           the World of one test: its servers, database, stream, slot and relays, and what those print
//	fixture           what happens in a World: the Scene, numbered events, tables, losses and migrations
//
// A new test begins with harness.New, or with fixture.NewScene if it is about verify, repair or prune.
// The tests of commands begin with their own newWorld.
// These packages support the tests, too:
//
//	releases   the table of releases, and programs that are built from them
//	truth      the judge of delivery, which shares no code with relay
//	harms      the rule that a printed command names its harm, which World.Do and the tests of commands apply
//	skipped    lists the tests that a run has skipped for want of something
//	setups     the set-ups that oracle and failover draw
//	reference  reads the manual, generates docs/reference, and has the checks of the manual that need no server
//
// # Other kinds of test
//
//	sim        the delivery loop against models of both servers, in simulated time
//	chaos      random faults on real servers, for relays or for consumers, routine work, and the lasting faults that deploy judges
//	incidents  the losses and faults that the watcher must report; deploy evaluates the alert rules on their scrapes
//	oracle     verify, status, repair and prune against an independent record
//	careless   an application and an operator that make mistakes, against an independent record
//	failover   Patroni clusters under load
//	mutant     deliberate bugs that the tests must find
//	operands   the operands of conditions that no test needs
//	compat     the commands, flags and outputs of each release
//	compose    the Dockerfile and docker-compose.yml; a module of its own: go -C test/compose test
//	bench      the figures of docs/performance.md and test/bench/README.md
package test
