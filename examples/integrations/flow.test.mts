// Follows an order from its INSERT to its shipment, through relay and NATS.
//
//     sh with-relay.sh node --test flow.test.mts

import { beforeEach, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { serve } from "relay-inbox";
import { place, prisma } from "./ordering_prisma.mts";
import { ship } from "./shipping_prisma.mts";

const { DATABASE_URL: databaseUrl = "", NATS_URL: natsUrl = "", WITH_RELAY } = process.env;

// On any other servers, the test would drop your tables and take your service's events.
describe("the whole flow", { skip: !WITH_RELAY && "it needs with-relay.sh" }, () => {
  // This recreates only the application's tables, so the outbox and the inbox stay.
  beforeEach(async () => {
    await prisma.$executeRaw`DROP TABLE IF EXISTS orders, shipments`;
    await prisma.$executeRaw`CREATE TABLE orders (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), customer text)`;
    await prisma.$executeRaw`CREATE TABLE shipments (order_id uuid PRIMARY KEY)`;
  });

  test("an order is shipped", { timeout: 30_000 }, async (t) => {
    const stop = new AbortController();
    const handlers = { "outbox.order.placed": ship };
    const consumer = serve({ name: "shipping", databaseUrl, natsUrl, handlers, signal: stop.signal });
    t.after(async () => {
      stop.abort();
      await consumer;
      await prisma.$disconnect();
    });

    const orderId = await place("ann");
    while (!(await prisma.shipment.findUnique({ where: { orderId } }))) {
      await sleep(100, null, { signal: stop.signal });
    }
  });
});
