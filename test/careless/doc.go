// Package careless tests relay with an application that makes mistakes. The servers and the relay are real, and have no
// faults.
//
// A seed draws a round:
//
//   - the type of the payload column, and for each transaction the driver, Writer.PayloadType, payloads and headers
//   - the settings of a service that calls inbox.Serve
//   - a mistake of the handler for some events
//   - what an operator does meanwhile: stops, restarts, and edits and deletions of the JetStream consumers
//
// The judge keeps its own record. It demands for each committed event one effect with the right bytes, or else a dead
// letter or a line of relay verify that accounts for the event. The record decides which of these is allowed, and
// whether an insert may fail or the service may return an error.
//
//	RELAY_TEST_RUN=long go test ./test/careless         # fixed seeds; RELAY_TEST_RUN=full adds more
//	go test ./test/careless -v -timeout 0 -duration 1h  # fresh seeds; -parallel sets how many rounds run at a time
//	go test ./test/careless -v -seed 7                  # one seed
//
// A seed fixes the settings and the steps of a round, not their timing, so a failure may need several runs (-count).
package careless
