// Package delivery tests an event's way from the commit to the stream. Its files begin with:
//
//	smoke          the shortest complete test
//	core_          order, confirmation, payloads, the publication, and stops
//	faults_nats_   a broker that is away, refuses, answers wrongly or loses messages
//	faults_pg_     a database that is away or fails over, lost slots, and takeovers
//	streaming      large transactions that PostgreSQL sends before their commit
//	poison, park   events that cannot be published, and how they are skipped or parked
//	producer       serial ids that begin again, and sorted inserts
//	unfit_         unfit rows and changed tables that stop a relay
//
// Each remaining file tests or measures the one thing that it is named for.
package delivery
