package finding

import "github.com/relay/relay/internal/text/runbook"

// Code names a fault. Status, doctor, the log, the page, metrics and the runbook use only the codes of this file.
type Code string

// MarshalJSON writes the code into JSON.
func (c Code) MarshalJSON() ([]byte, error) {
	if c == "" {
		return []byte("null"), nil
	}
	return []byte(`"` + c + `"`), nil
}

// PostgreSQL, its settings, and the role that connects.
const (
	PostgresUnreachable  Code = "postgres_unreachable"        // no connection, or no answer
	NotEncrypted         Code = "not_encrypted"               // a connection to another machine is in plain text
	PostgresVersion      Code = "postgres_version"            // the version is not tested, or has a known fault
	InRecovery           Code = "in_recovery"                 // the server is a standby
	WALLevel             Code = "wal_level"                   // the server does not log for logical replication
	SynchronousStandby   Code = "synchronous_standby"         // each COMMIT would wait for relay
	Encoding             Code = "database_encoding"           // text can be any bytes
	SlotsExhausted       Code = "replication_slots_exhausted" // there is no free slot for relay, or for its repair
	SendersExhausted     Code = "wal_senders_exhausted"       // there is no free walsender for relay's session
	RoleReplication      Code = "role_without_replication"    // the role may not replicate
	RoleSuperuser        Code = "role_superuser"              // the role may do far more than relay needs
	RoleCannotPublish    Code = "role_cannot_publish"         // the publication is missing, and the role may not make it
	Pooled               Code = "connection_pooled"           // a pooler answers for the server
	ReplicationRefused   Code = "replication_refused"         // normal connections work, replication connections do not
	ReplicationElsewhere Code = "replication_elsewhere"       // the replication connection met another cluster
	WALKeepUnlimited     Code = "wal_keep_unlimited"          // a slot that nobody reads fills the disk
	IdleSlotTimeout      Code = "idle_slot_timeout"           // the server drops the slot when no relay runs for a time
	StandbySlotsUnset    Code = "standby_slots_unset"         // a failover can leave events in the stream whose transaction is gone
	StandbySlotsBlocking Code = "standby_slots_blocking"      // logical replication waits for a standby that is down or behind
	SecondPrimary        Code = "second_primary"              // several hosts of the database URL are writable
	SlotLeftBehind       Code = "slot_left_behind"            // another host has kept the slot from its time as the primary
)

// The slot.
const (
	SlotMissing       Code = "slot_missing"          // no slot has the name
	SlotPhysical      Code = "slot_physical"         // the slot is a physical one
	SlotWrongPlugin   Code = "slot_wrong_plugin"     // the output plugin is not pgoutput
	SlotWrongDatabase Code = "slot_wrong_database"   // the slot belongs to another database of the cluster
	SlotTwoPhase      Code = "slot_two_phase"        // the slot sends prepared transactions, which relay does not read
	SlotTemporary     Code = "slot_temporary"        // the slot ends with the session that made it
	SlotLost          Code = "slot_lost"             // PostgreSQL invalidated the slot
	SlotStale         Code = "slot_stale"            // a later slot of this name has taken over, on another node
	SlotRepaired      Code = "slot_repaired"         // a relay has recreated the slot, and sent what was missing
	EventsLate        Code = "events_late"           // the sweep after an automatic repair has sent events that follow newer ones
	RepairRefused     Code = "repair_refused"        // sending the missing events could do harm
	RepairFailed      Code = "repair_failed"         // the automatic repair has failed, and is tried again
	RepairOrderLost   Code = "repair_order_lost"     // a repair can no longer keep the order that its plan has announced
	EventsVanished    Code = "events_vanished"       // rows left the outbox before a repair could send their events, or verify report them
	SlotFailover      Code = "slot_without_failover" // the slot is not copied to the standbys
	SlotUnfinished    Code = "slot_unfinished"       // somebody is making the slot right now
	SlotUnreserved    Code = "slot_unreserved"       // the slot is lost at the next checkpoint unless it moves
	SlotDanger        Code = "slot_danger"           // the slot will soon be lost
	SlotCatalogOld    Code = "slot_catalog_old"      // the slot keeps VACUUM from the catalogues
	SlotUnmarked      Code = "slot_unmarked"         // the publication's comment does not say where the slot begins
	SlotGap           Code = "slot_gap"              // events from between an earlier slot and this one may be missing
	EventsMayBeLost   Code = "events_may_be_lost"    // no slot could deliver for a time, and the table did not keep its rows
	SlotUnreadable    Code = "slot_unreadable"       // PostgreSQL cannot decode the slot's WAL with this publication
)

// The publication.
const (
	PublicationMissing        Code = "publication_missing"         // no publication has the name
	PublicationMaybeYounger   Code = "publication_maybe_younger"   // it is not proven that the publication is older than the slot
	PublicationWithoutInsert  Code = "publication_without_insert"  // the publication does not publish INSERT
	PublicationMoreOperations Code = "publication_more_operations" // the publication also publishes UPDATE, DELETE or TRUNCATE
	PublicationWider          Code = "publication_wider"           // the publication has more tables than the outbox
	PublicationForeign        Code = "publication_foreign"         // relay may not note parked events in the publication's comment
	TableNotPublished         Code = "table_not_published"         // this very table (its OID) is not in the publication
	ChildNotPublished         Code = "child_not_published"         // an inheritance child of the table is not in the publication
	PartitionWithoutRoot      Code = "partition_without_root"      // rows are published under the names of the partitions
	PartitionUnderParent      Code = "partition_under_parent"      // rows are published under the name of the table's parent
	RowFilter                 Code = "row_filter"                  // a row filter hides events
	ColumnNotPublished        Code = "column_not_published"        // a column list leaves the column out
)

// The outbox table, and the events in it.
const (
	TableMissing     Code = "table_missing"       // no relation has the name
	TableWaits       Code = "table_waits"         // a table that --table stands for is not in the publication yet
	TableUnlisted    Code = "table_unlisted"      // the slot serves a table that --table lacks
	TableUnfit       Code = "table_unfit"         // the relation is no table, or its rows are not in the WAL
	TableNotReadable Code = "table_not_readable"  // the role may not read the table, which only counts and samples need
	TableExposed     Code = "table_exposed"       // PUBLIC or the roles of a data API can read or change events
	TableUnchecked   Code = "table_unchecked"     // the table takes rows that can never be stored
	ColumnMissing    Code = "column_missing"      // the table lacks a column that relay needs
	ColumnUnknown    Code = "column_unknown"      // an optional part is mapped to a column that does not exist
	RowsUnstorable   Code = "rows_unstorable"     // sampled rows make no valid event with this layout
	RowsMove         Code = "rows_move"           // a row that moves between partitions is sent again
	RowsNotDue       Code = "rows_not_due"        // rows have times in the future, for which relay does not wait
	BodyDiffers      Code = "body_differs"        // the former publisher sends another subject, id or body than relay would
	TimeMissing      Code = "time_missing"        // no mapped column tells a row's age
	ColumnGenerated  Code = "column_generated"    // the column is generated and not published
	ColumnNullable   Code = "column_nullable"     // a row could lack what every event must have
	ColumnUnsent     Code = "column_unsent"       // the flags leave out documents, headers, the kind of event or the aggregate
	ColumnType       Code = "column_type"         // the column's type makes a message that nobody expects
	IDNotUUID        Code = "id_not_uuid"         // ids come from a sequence, which can start again
	IDNotUnique      Code = "id_not_unique"       // nothing keeps an id from being used twice
	IDsRestarted     Code = "ids_restarted"       // a new row has a serial id that the sequence had passed
	UniqueKey        Code = "unique_key"          // a key without the id may show that the application relies on old rows
	PoisonWaits      Code = "poison_waits"        // a pending row can never be stored, and no relay runs
	EventsParked     Code = "events_parked"       // events that can never be stored were left out, and their rows stay
	EventsMissing    Code = "events_missing"      // events are in the table, and should be in the stream
	EventsUnknown    Code = "events_unknown"      // there is no evidence of whether events were stored
	EventsRolledBack Code = "events_rolled_back"  // a failover or a restore has undone the transactions of stored events
	AuditStale       Code = "audit_stale"         // the leader's audit has had no result for minutes
	AuditNoIndex     Code = "audit_no_index"      // no index lets the audit find a table's new rows
	AuditUnavailable Code = "audit_unavailable"   // the leader cannot compare table and stream, or write receipts
	KeepsRestarting  Code = "keeps_restarting"    // a command gives way to other sessions so often that it does not end
	RowSecurity      Code = "row_security"        // a policy hides rows from the role
	TimeWithoutZone  Code = "time_without_zone"   // the column for a row's age has no time zone
	PayloadTooLarge  Code = "payload_too_large"   // the table has payloads that the server or the stream refuses
	RetentionShort   Code = "retention_too_short" // rows leave the outbox before the stream has forgotten their ids
	RetentionFailed  Code = "retention_failed"    // old rows could not be deleted
	RowsBeforeSlot   Code = "rows_before_slot"    // old rows stay, since the slot may never have sent them
	PartitionsEnd    Code = "partitions_end"      // rows of a day to come have no partition
	PartitionOwner   Code = "partition_owner"     // the leader cannot add or drop partitions, or the table's owner cannot use them
)

// NATS and the stream.
const (
	NATSUnreachable       Code = "nats_unreachable"         // no connection, or the server refuses it
	NATSVersion           Code = "nats_version"             // the version is not tested, or has a known fault
	NATSPermission        Code = "nats_permission"          // the user may not use a subject that relay needs
	NATSCredentialsExpire Code = "nats_credentials_expire"  // the user's credentials end soon
	JetStreamOff          Code = "jetstream_off"            // the server, the account or the domain has no JetStream
	AccountStorage        Code = "account_storage"          // the account's storage is used up
	StreamMissing         Code = "stream_missing"           // no stream has the name
	StreamNoLeader        Code = "stream_no_leader"         // the cluster has no leader for the stream
	StreamUnknown         Code = "stream_unknown"           // nobody could ask about the stream, for another reason
	StreamNoAck           Code = "stream_no_ack"            // the stream sends no acks
	StreamSealed          Code = "stream_sealed"            // the stream takes no messages
	StreamMirror          Code = "stream_mirror"            // the stream takes messages from its origin only
	StreamPersistAsync    Code = "stream_persist_async"     // the stream sends acks before it has written
	StreamCounter         Code = "stream_counter"           // the stream is a counter
	StreamSubjects        Code = "stream_subjects"          // the stream does not listen to relay's subjects
	StreamSubjectsPartial Code = "stream_subjects_partial"  // the stream listens to a part of relay's subjects
	StreamSources         Code = "stream_sources"           // the stream has sources besides relay
	StreamTransform       Code = "stream_subject_transform" // the stream changes subjects
	StreamMsgTTL          Code = "stream_msg_ttl"           // messages can expire one by one
	StreamRetention       Code = "stream_retention"         // the stream removes messages when they are consumed
	StreamMemory          Code = "stream_memory"            // the stream is not on disk
	StreamDiscardOld      Code = "stream_discard_old"       // a full stream drops its oldest messages
	StreamDuplicateWindow Code = "stream_duplicate_window"  // the stream forgets message ids early
	StreamNotBatched      Code = "stream_not_batched"       // the stream takes no batches, though the server could
	StreamFence           Code = "stream_fence"             // the fence does not suit the stream
	StreamRepublish       Code = "stream_republish"         // the stream republishes events with their fence
	StreamChanged         Code = "stream_changed"           // replicas, limits, discard policy or duplicate window differ from the accepted ones
	StreamReplicas        Code = "stream_replicas"          // the stream does not outlast the loss of one server
	StreamReplicaBehind   Code = "stream_replica_behind"    // a replica has not followed the stream's leader for minutes
	StreamFull            Code = "stream_full"              // the stream refuses messages, now or soon
	StreamSubjectLimit    Code = "stream_subject_limit"     // the stream keeps only some messages of each subject
	StreamMaxAge          Code = "stream_max_age"           // an outage can outlast the messages
	StreamForeign         Code = "stream_foreign_messages"  // somebody else writes into the stream
	StreamAcrossLeaf      Code = "stream_across_leaf"       // reading a large message would close a leaf node's connection
	ReadBackDeferred      Code = "read_back_deferred"       // stored events stay unconfirmed until JetStream's API answers
	BatchesRefused        Code = "batches_refused"          // the server takes no atomic batches at the moment
	StreamRegressed       Code = "stream_regressed"         // the broker lost messages that it had acked
	StreamRemade          Code = "stream_remade"            // somebody deleted the stream and made it again
	EventsKnown           Code = "events_known"             // the stream had the ids of events before they were sent
	StoredAgain           Code = "stored_again"             // an event may be in the stream twice
	OrderBroken           Code = "order_broken"             // an event is in the stream, and an earlier one is not; or the inserts contradict created_at
	ConsumerStuck         Code = "consumer_stuck"           // messages wait for a consumer, and it acks none
	ConsumerLate          Code = "consumer_late"            // an event has waited long for a consumer that acks others
	ConsumersUnknown      Code = "consumers_unknown"        // relay cannot see the consumers, so it cannot report a late one
	ConsumerExpired       Code = "consumer_expired"         // messages have left the stream before a consumer had them
	ConsumerPartitions    Code = "consumer_partitions"      // a consumer is for another number of partitions than the subject has
)

// What relay inbox watch reports.
const (
	EffectsLost     Code = "effects_lost"     // a consumer has acked events of which its database has no record
	ConsumerMissing Code = "consumer_missing" // a registered service lacks a JetStream consumer
	FilterNarrowed  Code = "filter_narrowed"  // a subject has left the filter of a JetStream consumer
	WatcherBlind    Code = "watcher_blind"    // the watcher cannot compare acks and records
	SweepStalled    Code = "sweep_stalled"    // the watcher cannot compare the older messages
	TableDiffers    Code = "table_differs"    // processed_events is an application's own table, and may not work like the inbox's
)

// Why publishing pauses.
const (
	Refused      Code = "refused"       // JetStream answered with an error
	NoResponders Code = "no_responders" // no stream listens to the subject, or the stream has no leader
	Sequence     Code = "sequence"      // another message has the predicted sequence, or a message was stored at another one
	OtherStream  Code = "other_stream"  // another stream stored the message
	Answer       Code = "answer"        // something answered that is not JetStream
	Timeout      Code = "timeout"       // no answer came in time
	Connection   Code = "connection"    // the connection failed
	Permission   Code = "permission"    // the user may not publish to the subject
	Gap          Code = "gap"           // messages of a batch did not reach the stream
)

// The steps of the production checklist that only relay doctor --production reports.
const (
	CommitTimestampsOff Code = "commit_timestamps_off" // a repair cannot send events in exact commit order
	AutomaticRepairOff  Code = "automatic_repair_off"  // a lost slot stops delivery until somebody repairs it
	RetentionOff        Code = "retention_off"         // the leader deletes no delivered rows
	TableReferenced     Code = "table_referenced"      // a foreign key deletes rows of events, or does not go with retention
	StreamAgeUnlimited  Code = "stream_age_unlimited"  // the stream keeps its messages for ever
	StreamSizeUnlimited Code = "stream_size_unlimited" // nothing warns before the stream has filled its servers
)

// Relay itself.
const (
	NoLeader           Code = "no_leader"            // no relay holds the slot
	NoProgress         Code = "no_progress"          // a relay holds the slot, and nothing moves
	LeaderNotReady     Code = "leader_not_ready"     // the relay that holds the slot does not deliver
	StandbyNotReady    Code = "standby_not_ready"    // a relay without the slot could not lead
	RelayUnreachable   Code = "relay_unreachable"    // no relay answers at the address
	RelayNotLeader     Code = "relay_not_leader"     // the relay at the address does not hold the slot
	LagBytesExceeded   Code = "lag_bytes_exceeded"   // more WAL is unconfirmed than the asker accepts
	LagSecondsExceeded Code = "lag_seconds_exceeded" // the oldest pending event is older than the asker accepts
	LagSecondsUnknown  Code = "lag_seconds_unknown"  // only the leader knows the lag in seconds
	PendingUnknown     Code = "pending_unknown"      // only the leader knows how many events are pending
	PendingEstimated   Code = "pending_estimated"    // the number of pending events is counted from the rows
	SessionEnded       Code = "session_ended"        // the session with PostgreSQL ended, and a new one follows
	ProcessStopped     Code = "process_stopped"      // the process had no processor for a while
	LoginRefused       Code = "login_refused"        // PostgreSQL refuses a login that it took before
	Halted             Code = "halted"               // the relay ends at an event that it cannot deliver
	EventLeftOut       Code = "event_left_out"       // an event is not delivered, as the operator said
	EventsLeft         Code = "events_left"          // the relay ended with pending events
	ConfirmationLost   Code = "confirmation_lost"    // the last confirmation did not reach PostgreSQL
	SecondSignal       Code = "second_signal"        // the relay ended at once
	SettingUnknown     Code = "setting_unknown"      // relay has no setting with the name of an environment variable
	SettingAmbiguous   Code = "setting_ambiguous"    // a value is valid, but probably not what was meant
	SetupConflict      Code = "setup_conflict"       // the settings contradict the set-up that is stored with the slot
	SetupLost          Code = "setup_lost"           // the slot has had a stored set-up, which is gone or unreadable
	StateUndumpable    Code = "state_undumpable"     // the database's owner cannot read relay_state, so its pg_dump fails
	StateUnavailable   Code = "state_unavailable"    // the role cannot use the schema relay_state
	PortTaken          Code = "port_taken"           // health and metrics have no port, or trouble with it
)

// Section returns the section of the runbook for a code in the log.
func (c Code) Section() string { return runbook.SectionOf(string(c)) }
