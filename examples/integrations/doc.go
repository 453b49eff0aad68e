// Package integrations has tested code to copy into a service: writing events with pgx, GORM and sqlc, consuming and
// forwarding them, OpenTelemetry, Prometheus, an embedded relay, and tests with relaytest.
//
// It is a module of its own, so that relay's users inherit none of these dependencies.
package integrations
