// A handler that writes through TypeORM, in the transaction of its event. It needs typeorm, and relay-inbox from
// clients/typescript.
//
//     DATABASE_URL=postgres://... NATS_URL=nats://... node shipping_typeorm.mts

import { type Handler, poolOn, serve } from "relay-inbox";
import { DataSource, EntitySchema } from "typeorm";

const Shipment = new EntitySchema<{ orderId: string }>({
  name: "shipments",
  columns: { orderId: { name: "order_id", type: "uuid", primary: true } },
});

const ship: Handler = async (tx, message) => {
  // TypeORM calls new on Pool, which an arrow function refuses, and a bound function allows.
  const driver = { Pool: poolOn.bind(null, tx) };
  const db = await new DataSource({ type: "postgres", driver, entities: [Shipment], installExtensions: false }).initialize();
  await db.getRepository(Shipment).insert({ orderId: message.json<{ id: string }>().id });
};

await serve({
  name: "shipping",
  databaseUrl: process.env.DATABASE_URL ?? "",
  natsUrl: process.env.NATS_URL ?? "",
  handlers: { "outbox.order.placed": ship },
});
