package test

import (
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// tenant makes the outbox of a schema.
func tenant(w *harness.World, schema string) {
	w.Exec(`CREATE TABLE ` + schema + `.outbox (id uuid PRIMARY KEY, topic text NOT NULL, payload jsonb NOT NULL,
		created_at timestamptz NOT NULL DEFAULT clock_timestamp())`)
	w.Exec(`CREATE INDEX ON ` + schema + `.outbox (created_at)`)
}

// write writes the event n into the outbox of a schema.
func write(w *harness.World, schema string, n int) {
	w.Exec(`INSERT INTO `+schema+`.outbox (id, topic, payload) VALUES ($1, 'x', '{}')`, eventID(n))
}

const withBilling = "--table=billing.outbox"

// besideBilling returns a world whose slot serves orders.outbox, beside a table billing.outbox. publication is the FOR clause
// of a publication that the user created, or empty.
func besideBilling(t *testing.T, publication string) *harness.World {
	t.Helper()
	return besideBillingOn(t, nil, publication)
}

// besideBillingOn is besideBilling on a given server.
func besideBillingOn(t *testing.T, pg *sandbox.Postgres, publication string) *harness.World {
	t.Helper()
	w := harness.New(t, harness.Config{
		Postgres: pg, DDL: []string{`CREATE SCHEMA orders`, `CREATE SCHEMA billing`}, Table: "orders.outbox", NoSlot: true, Stream: window100ms,
	})
	tenant(w, "orders")
	tenant(w, "billing")
	if publication != "" {
		w.Exec(`CREATE PUBLICATION ` + ident(w.Publication) + ` ` + publication)
	}
	w.MustDo("slot", "create")
	return w
}
