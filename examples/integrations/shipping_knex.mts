// A handler that writes through Knex, in the transaction of its event. It needs knex 3.3, and relay-inbox from
// clients/typescript.
//
//     DATABASE_URL=postgres://... NATS_URL=nats://... node shipping_knex.mts

import knex from "knex";
import { type Handler, poolOn, serve } from "relay-inbox";

const ship: Handler = async (tx, message) => {
  const db = knex({ client: "pg", connectionPool: poolOn(tx) });
  await db("shipments").insert({ order_id: message.json<{ id: string }>().id });
};

await serve({
  name: "shipping",
  databaseUrl: process.env.DATABASE_URL ?? "",
  natsUrl: process.env.NATS_URL ?? "",
  handlers: { "outbox.order.placed": ship },
});
