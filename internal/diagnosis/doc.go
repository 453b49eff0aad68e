// Package diagnosis turns the facts about PostgreSQL and NATS into the findings that an operator reads. It does no I/O.
//
// relay status and relay doctor ask the servers for those facts (internal/health/checkup). A running relay has them
// already, from its own inspections (internal/health/monitor). Both are judged here, so they agree on what is wrong,
// how bad it is, and what to fix first:
//
//	facts.go      which checks apply to the facts
//	summary.go    what the comparisons of table and stream have found
//	meanings.go   the table of the codes whose level, stage, headline or resolution is not the default
//	levels.go     the level of a finding for each audience
//	causes.go     the order of causes and consequences, and which of them keep a fix
//	headline.go   what the top of the status page says of a finding
//	resolution.go what shows a logged failure to be over
//
// # Tests
//
// Beside its own tests, these run it on real servers (RELAY_TEST_RUN=long adds the slow ones):
//
//	go test ./test/commands ./test/delivery ./test/evidence
package diagnosis
