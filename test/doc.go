// Package test has the tests of whole relays on real servers. Many tests repeat a fault from public
// bug reports of similar software.
//
// # Files
//
// A file's name begins with its subject. smoke_test.go is the shortest complete test, and the place to start.
//
//	core_          order, confirmation, payloads, the publication, and stops
//	faults_nats_   a broker that is away, refuses, answers wrongly or loses messages
//	faults_pg_     a database that is away or fails over, lost slots, and takeovers
//	streaming      large transactions that PostgreSQL sends before their commit
//	poison, park   events that cannot be published, and how they are skipped or parked
//	unfit_         unfit rows and changed tables that stop a relay
//	evidence_      what verify, repair and prune conclude from a given history
//	gap, maybelost what the commands report when events were or may have been lost
//	checklist_     the fixture of the production checklist: its reader, roles, shop and judge; doctor --production
//	procedure_     the manual's procedures, on the set-up of the production checklist
//	several_       docs/several-services.md on its example, with the recipes for replays and late consumers
//	disaster_      dropped slots and publications, failovers and killed repairs, under load
//	heal           the automatic repair, and when it refuses; heal_shortpath has its lookback, the window of recent rows
//	migration      the application's inserts while a migration waits for relay's lock
//	audit          the leader's periodic comparison of table and stream
//	retention      the deletion of delivered rows; partition has the partitions
//	tables         other programs' tables; many_tables, served_tables and children have several
//	from_          the move from a poller or from Debezium
//	upgrade        the data of earlier releases; deprecated has their flags
//
// The pages of the manual are run by guide, checklist, recipes, walbound and delayed.
// Other servers and proxies are in versions, nats_versions, nats_accounts, postgres14, aurora, pooler, loadbalancer and providers.
// Each remaining file tests the one feature that it is named for.
//
// A helper that several files use is in a file named for its subject, most of which end in _helpers_test.go. Those of a
// family begin like its tests, as heal_helpers does. These serve all families:
//
//	core_helpers      numbered events, connections, and waits for a relay
//	command_helpers   a command's output; http_helpers asks a running relay, and paste runs the SQL that it prints
//	ledger_helpers    seals, counts and erases the ledger; large_table_helpers makes tables too large to be read whole
//	postgres_         a standby, and a server that can be set back; role_helpers has a role with few privileges
//	nats_server_      a NATS server or cluster of the test's own; proxy_helpers has proxies in front of PostgreSQL
//
// # Fixtures
//
//	followChecklist  docs/production.md, with writers, a consumer and a judge: for a procedure of the manual
//	newTLSSite       the same page pasted into a shell, with TLS and no default name: for the page's own blocks
//	harness.New      a database, a stream, a slot and proxies: the default for a new test
//	newScene         adds numbered events and the commands' JSON, for verify, repair and prune
//	startDisaster    adds writers, and a supervisor that restarts the relay
//	newTour          runs every command on an unusual server or behind a proxy
//	ownPostgres      a server for a test that stops it or changes its settings
//
// # Folders
//
// These test relay in other ways:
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
//
// These support the tests:
//
//	harness    the servers and relays of one test
//	rig        relay as a process, and migrations that meet its locks
//	truth      the judge of delivery, which shares no code with relay
//	setups     the set-ups that oracle and failover draw
//	reference  the generated pages of docs/reference; checks of the manual, and of the packages' test commands
package test
