// Package clients is one suite for the packages in Python and TypeScript. It runs the service of testdata as a process,
// under the NATS permissions of the production checklist, and counts effects in a table without a key. Its files are:
//
//	suite      the list of cases, each of which runs in both languages
//	site       the servers, replicas and events of one case
//	handlers   what a handler gets, its mistakes, and dead letters
//	faults     replicas and servers that freeze, die or fail over
//	subjects   the filter, the start time, and messages without a handler
//	setup      wrong arguments, tables and JetStream consumers
//	prune      the deletion of old ids
//	packaging  the wheel and the tarball, and the programs of the manual
//	examples   the switch from a copied example, the rates and the memory
//
// A language is skipped unless RELAY_TEST_PYTHON or RELAY_TEST_NODE_MODULES names its dependencies, as .ci/run does.
package clients
