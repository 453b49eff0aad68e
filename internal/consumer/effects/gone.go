package effects

import (
	"context"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/stream"
)

// Without a JetStream consumer there are no acks to compare, so its messages are not judged. A report names what is
// gone, and does not call it a fault: a service that was retired looks the same.

// GoneError is an ErrNoConsumer for a database that has registered services, none of which has a JetStream consumer.
type GoneError struct{ Names []string }

func (e *GoneError) Error() string { return ErrNoConsumer.Error() }

func (e *GoneError) Unwrap() error { return ErrNoConsumer }

const goneSelect = `SELECT consumer FROM inbox_consumers WHERE stream = $1 AND $3 IN ('', consumer) AND NOT ` + inboxrow.IsStart + `
	GROUP BY consumer HAVING NOT bool_or(durable = ANY ($2::text[])) ORDER BY consumer`

// gone returns the registered services of which none of the stream's consumers is left. only is a name, or "" for all.
func (db *Database) gone(ctx context.Context, all []stream.Consumer, only string) ([]string, error) {
	if !db.extended { // without inbox_consumers no service is registered
		return []string{}, nil
	}
	durables := []string{} // nil would be NULL
	for _, c := range all {
		durables = append(durables, c.Name)
	}
	rows, err := db.conn.Query(ctx, goneSelect, db.stream, durables, only)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowTo[string])
}

// missingPartitions returns the names of the balance's partitions that have no JetStream consumer. Each remaining one
// tells how many there were: if shipping-0 was created as one of three, shipping-1 and shipping-2 must exist, too.
func (b *Balance) missingPartitions(all []stream.Consumer) []string {
	known := map[string]bool{}
	for _, c := range all {
		known[c.Name] = true
	}
	missing := []string{}
	for _, d := range b.readers {
		prefix := strings.TrimRight(d.Name, "0123456789") // as in "shipping-"
		for i := range d.Partitions() {
			name := prefix + strconv.Itoa(i)
			if !known[name] {
				known[name] = true
				missing = append(missing, name)
			}
		}
	}
	return missing
}
