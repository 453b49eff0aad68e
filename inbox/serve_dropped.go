package inbox

import (
	"log/slog"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

const droppedText = "the service has created processed_events although the JetStream consumer has acks, " +
	"so a migration tool may have dropped the inbox's tables, or this is the wrong database or schema: " +
	"if the effects still exist, restore the tables, and neither redeliver nor recreate the consumer"

// reportDroppedTables logs an error, once, if Serve has created processed_events for a service that had handled events
// before. Their ids are gone, so another delivery would repeat their effects. New events are safe, and Serve goes on.
func (db *preparedDatabase) reportDroppedTables(consumers []jetstream.Consumer, log *slog.Logger) {
	if db.missingAt.IsZero() {
		return
	}
	tableAge := time.Since(db.missingAt)
	db.missingAt = time.Time{}
	for _, consumer := range consumers {
		if info := consumer.CachedInfo(); ackedBeforeTable(info, tableAge) {
			log.Error(droppedText, "durable", info.Name)
			return
		}
	}
}

// ackedBeforeTable reports whether a consumer has acks, and is older than the table. A younger consumer has its acks
// from a faster replica of the first deployment. It compares ages, because NATS has another clock.
func ackedBeforeTable(info *jetstream.ConsumerInfo, tableAge time.Duration) bool {
	return info.AckFloor.Consumer > 0 && info.TimeStamp.Sub(info.Created) > tableAge
}
