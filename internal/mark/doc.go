// Package mark assesses the past of a slot: whether events may have been lost between what the slot's mark records and what
// PostgreSQL and the stream show now.
//
// [Assess] is a pure function. Package slot stores the mark and collects the [Facts]. Each conclusion comes from a list of
// named rules, of which the first that applies decides:
//
//	gap          there is a sign that events are only in the table, until a repair
//	continuity   nothing has happened that could have made the slot pass an event; a lack of proof breaks it
//	staleness    the slot is older than its successor, and would replay what that one has delivered
package mark
