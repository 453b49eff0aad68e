// Package stream (which applications import only for the [ConnConfig] and [Fence] of a pipeline) is the state of
// relay's stream in JetStream. Package publisher stores events in the stream. [github.com/relay/relay/pipeline]
// runs relay in a Go program.
//
//	Dial    -> *nats.Conn   a connection that never reconnects by itself
//	Inspect -> State        configuration and state of the stream, as its leader tells them
//	State.Findings          what is wrong with the stream
//	Create                  the stream, unless it exists
//	Reader  -> Message      the stored messages, in order: publisher reads the tail, and Follow shows messages to people
//	Viewer  -> View         the stream and its consumers, again and again; Searches keeps that cheap for the server
//
// Only Create changes anything.
package stream
