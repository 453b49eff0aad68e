package inboxrow

import (
	"encoding/json"
	"time"
)

// Start is the moment at which a service first asked for "new" messages only. Its keys are stored data.
//
// It is the column history of a row of its own in inbox_consumers. It cannot be part of a [History], which ends with
// its JetStream consumer, and from which release 0.8.0 drops the keys that it does not know.
type Start struct {
	At time.Time `json:"start"` // by the broker's clock
}

// startSuffix has a blank, which no JetStream consumer has in its name.
const startSuffix = " start"

// IsStart is the SQL condition for a row of inbox_consumers that holds a [Start].
const IsStart = `durable = consumer || '` + startSuffix + `'`

// StartKey returns the column durable of a service's [Start].
func StartKey(name string) string { return name + startSuffix }

// String returns the value of the column.
func (s Start) String() string {
	text, _ := json.Marshal(s) // a time of this era has no error
	return string(text)
}
