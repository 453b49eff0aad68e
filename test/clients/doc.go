// Package clients is one suite for the consumers in Python, TypeScript and Go. It runs a service as a process, under the
// NATS permissions of the production checklist, and counts effects in a table without a key. Its files are:
//
//	suite            the lists of cases, by the languages and the concurrency that they run with
//	site             the servers, replicas and events of one case
//	goservice        the service in Go; testdata has the other two
//	handlers         what a handler gets, its mistakes, and dead letters
//	faults           replicas and servers that freeze, die or fail over
//	replicas         a retry, a last attempt or a handler that fails slowly beside a second replica
//	standby          a synchronous standby that is away
//	silence          connections that go silent, and statements that wait
//	cancel           the cancellation of Python's serve
//	callbacks        on_ready, and a function as the database's URL
//	readiness        a start at which PostgreSQL refuses the claim or the search
//	sources          two producers or two streams under one name
//	resets           serial ids that begin again
//	subjects         the filter, the start time, and messages without a handler
//	setup            wrong arguments, and other tables, roles and JetStream consumers
//	causes           errors that must name their cause: a refused login, a missing grant, a server without JetStream
//	prune            the deletion of old ids
//	queues           concurrency, and its rows in inbox_held
//	partitions       the token {partition:N}, and what a site needs for it
//	connections      a rollout with fewer connections than partitions
//	chaos            a seeded run of faults, with replicas of different concurrency
//	procedure_*      the manual's steps that change a consumer, also beside an earlier release
//	orms             poolOn and session_on, with transactions that overlap or fail
//	application      instrumentation, listeners for rejections, long integers, and what a failure logs
//	settings         an application's own adapters, parsers and encodings
//	libraries        the oldest SQLAlchemy, and the libraries that serve refuses
//	producers        the manual's inserts with four ORMs
//	flow             the script and the tests of "In CI"
//	flow_path        that script with binaries on the PATH
//	courier          the manual's recipe for waiting for an API
//	frameworks       the examples of the page on frameworks, with their probes and unit tests
//	migration_tools  Alembic, Django and drizzle-kit beside the inbox and the outbox
//	packaging        the wheel and the tarball, and the programs of the manual
//	bundles          bundles of one file, import beside require, and Jest
//	runtimes         Bun, and the oldest and a recent Python and Node.js
//	examples         the switch from a copied example
//	bench            the rates and the memory
//
// A language is skipped unless RELAY_TEST_PYTHON or RELAY_TEST_NODE_MODULES names its dependencies, as .ci/run does.
package clients
