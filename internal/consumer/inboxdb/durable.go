package inboxdb

// With synchronous_commit = off, PostgreSQL reports a commit before it is on disk. A crash then takes the commit back,
// while JetStream keeps the ack that has followed it (I16).
const (
	commitsAsynchronously = `current_setting('synchronous_commit') = 'off'`

	// durableCommit makes a transaction's commit wait for the disk, unless a later SET LOCAL overrides that. Each
	// transaction needs it, because the sessions of a pool or a pooler can differ. It sets any other value to itself,
	// so that a reload of the server's configuration cannot turn it off before the commit.
	// It does not cover the recording of a service's start, or a transaction that a handler begins after its own commit.
	durableCommit = `set_config('synchronous_commit', coalesce(nullif(current_setting('synchronous_commit'), 'off'), 'local'), true)`
)

// noteCommitMode logs if Inspect has found the setting off. It does so only once, although Inspect is repeated after
// an outage.
func (d *Database) noteCommitMode(asynchronous bool) {
	if !asynchronous || d.asynchronous {
		return
	}
	d.asynchronous = true
	d.log.Info("synchronous_commit is off, so the consumer raises it to local in its transactions: " +
		"otherwise a crash of PostgreSQL would lose events that are acked")
}
