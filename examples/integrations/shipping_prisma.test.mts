// A handler's unit test. It needs a database with the table shipments, and no NATS.
//
//     DATABASE_URL=postgres://... node --test shipping_prisma.test.mts

import assert from "node:assert/strict";
import { test } from "node:test";
import pg from "pg";
import type { Message } from "relay-inbox";
import { ship } from "./shipping_prisma.mts";

test("an order is shipped", async () => {
  const order = { id: crypto.randomUUID() };
  const message = { id: "1", json: () => order } as Message;
  const tx = new pg.Client(process.env.DATABASE_URL);
  await tx.connect();
  try {
    await tx.query("BEGIN");
    await ship(tx, message);
    const shipped = await tx.query("SELECT FROM shipments WHERE order_id = $1", [order.id]);
    assert.equal(shipped.rowCount, 1);
  } finally {
    await tx.end(); // this rolls back
  }
});
