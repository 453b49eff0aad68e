// A handler that writes through Kysely, in the transaction of its event. It needs kysely, and relay-inbox from
// clients/typescript.
//
//     DATABASE_URL=postgres://... NATS_URL=nats://... node shipping_kysely.mts

import { Kysely, PostgresDialect } from "kysely";
import { type Handler, poolOn, serve } from "relay-inbox";

interface Tables {
  shipments: { order_id: string };
}

const ship: Handler = async (tx, message) => {
  const db = new Kysely<Tables>({ dialect: new PostgresDialect({ pool: poolOn(tx) }) });
  await db.insertInto("shipments").values({ order_id: message.json<{ id: string }>().id }).execute();
};

await serve({
  name: "shipping",
  databaseUrl: process.env.DATABASE_URL ?? "",
  natsUrl: process.env.NATS_URL ?? "",
  handlers: { "outbox.order.placed": ship },
});
