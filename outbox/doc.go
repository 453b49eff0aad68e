// Package outbox defines events: the table that holds them, how a row becomes an event, and which events can never be stored
// in a stream. The package is made for other programs to import: what a release has exported stays (docs/upgrading.md).
//
// An application needs [Insert] (or [InsertSQL]) with a [Draft] for each event, and a [Writer] if its table differs from the
// one that `relay outbox create` makes. The rest is for the relay. Both sides apply the same rules, so the relay can deliver
// whatever the application could commit.
package outbox
