// A handler that writes through Drizzle, in the transaction of its event. It needs drizzle-orm, and relay-inbox from
// clients/typescript.
//
//     DATABASE_URL=postgres://... NATS_URL=nats://... node shipping_drizzle.mts

import { drizzle } from "drizzle-orm/node-postgres";
import { pgTable, uuid } from "drizzle-orm/pg-core";
import { type Handler, poolOn, serve } from "relay-inbox";

const shipments = pgTable("shipments", { orderId: uuid("order_id") });

const ship: Handler = async (tx, message) => {
  const db = drizzle({ client: poolOn(tx) });
  // Without await, Drizzle sends nothing, and the event would be acked with no effect.
  await db.insert(shipments).values({ orderId: message.json<{ id: string }>().id });
};

await serve({
  name: "shipping",
  databaseUrl: process.env.DATABASE_URL ?? "",
  natsUrl: process.env.NATS_URL ?? "",
  handlers: { "outbox.order.placed": ship },
});
