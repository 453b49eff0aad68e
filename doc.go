// Command relay publishes a PostgreSQL transactional outbox to NATS JetStream, in commit order and without polling.
//
//	relay setup    # create the table, the stream and the replication slot
//	relay run      # deliver; a second instance stands by
//
// An application in any language writes an event with an INSERT. Go applications can also import four packages.
//
// [github.com/relay/relay/outbox] writes an event in the application's transaction:
//
//	ids, err := outbox.Insert(ctx, tx, outbox.Draft{Topic: "order.created", Payload: payload})
//
// [github.com/relay/relay/inbox] consumes events, and applies each one once to the consumer's database:
//
//	err := inbox.Serve(ctx, inbox.Service{
//		Name: "shipping", DatabaseURL: databaseURL, NATSURL: natsURL, Handlers: inbox.Handlers{"outbox.order.created": ship},
//	})
//
// [github.com/relay/relay/pipeline] runs relay inside a service, with a method for each command:
//
//	p, err := pipeline.New(pipeline.Config{DatabaseURL: databaseURL, NATS: stream.ConnConfig{URL: natsURL}})
//
// [github.com/relay/relay/relaytest] tests a service from its INSERT to the consumer's effect:
//
//	messages := relaytest.Start(t, config).Published(t)
//
// The other packages are the parts of relay itself, and docs/DESIGN.md shows their layers. The manual begins at
// https://github.com/relay/relay/blob/main/docs/README.md.
package main
