// Package servers has the addresses of PostgreSQL and NATS, and connects to them.
//
// Connections go to the last primary, or else to the first writable host (primary.go). None goes to a former primary,
// so no command needs a rule of its own against one (succession.go). A process inspects all hosts before its first
// connection, and a relay repeats that beside its loop (survey.go).
//
// Package slot cannot ask NATS, so relay asks about gaps only through an [Observation] of both servers.
//
// # Tests
//
// Beside its own tests, these run it on real servers (RELAY_TEST_RUN=long adds the slow ones):
//
//	go test ./test/delivery ./test/environment
package servers
