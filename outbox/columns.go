package outbox

// The columns of an outbox table that the relay reads. It finds them by name. Every table needs [ColumnID] and
// [ColumnPayload]. It needs [ColumnTopic] only if a template uses the topic, as the default subject does; see
// [Layout.Required]. A table may have other columns.
const (
	ColumnID          = "id"           // the event's id, never used twice; becomes the message id
	ColumnTopic       = "topic"        // a value of the subject template
	ColumnPayload     = "payload"      // the body of the message
	ColumnAggregateID = "aggregate_id" // the scope inside which consumers need the order, for example the id of a purchase
	ColumnSequence    = "sequence"     // the event's number inside its aggregate
	ColumnHeaders     = "headers"      // further message headers: a JSON object
	ColumnCreatedAt   = "created_at"   // when the application inserted the event, not the commit time
)

// RequiredColumns returns the names of the columns that the default layout requires. With a subject template that does
// not use the topic, a table needs no such column: see [Layout.Required].
func RequiredColumns() []string { return []string{ColumnID, ColumnTopic, ColumnPayload} }

// OptionalColumns returns the names of the columns that go into the message if the table has them.
func OptionalColumns() []string { return []string{ColumnAggregateID, ColumnSequence, ColumnHeaders} }

// eventColumns returns the names of both, in the order of the fields of a [Decoder] and of the values of a [Writer].
func eventColumns() []string { return append(RequiredColumns(), OptionalColumns()...) }
