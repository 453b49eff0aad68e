package inboxdb

import "github.com/jackc/pgx/v5"

// With synchronous_commit = off, PostgreSQL reports a commit before it is on disk. A crash then takes the commit back,
// while JetStream keeps the ack that has followed it (I16).
const (
	commitsAsynchronously = `current_setting('synchronous_commit') = 'off'`

	// The condition keeps a stronger setting that an administrator has chosen since the start.
	durableCommitSet = `SELECT set_config('synchronous_commit', 'local', true) WHERE ` + commitsAsynchronously
)

// noteCommitMode records what Inspect has found. It logs only once, although Inspect is repeated after an outage.
func (d *Database) noteCommitMode(asynchronous bool) {
	if !asynchronous || d.asynchronous {
		return
	}
	d.asynchronous = true
	d.log.Info("synchronous_commit is off, so the consumer raises it to local in its transactions: " +
		"otherwise a crash of PostgreSQL would lose events that are acked")
}

// queueDurableCommit adds the statement that makes a transaction's commit wait for the disk, if Inspect has found that
// it would not. A later SET LOCAL in the transaction overrides that.
func (d *Database) queueDurableCommit(statements *pgx.Batch) {
	if d.asynchronous {
		statements.Queue(durableCommitSet)
	}
}
