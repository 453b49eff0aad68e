// A producer of events in TypeScript: an example to copy from. It places one order and prints its id.
//
//     npm install pg
//     relay setup
//     DATABASE_URL=postgres://... node order.mts ann 1250
//
// Node.js runs TypeScript from 22.18 on; for an older one, compile it with tsc.
// The order and its event commit together, or neither does.
// The program creates the tables of tables.sql, or expects the table orders if its role may not create tables.

import { randomUUID } from "node:crypto";
import { readFile } from "node:fs/promises";
import pg from "pg";

type Carrier = Record<string, string>;

// emit writes an event in the caller's transaction. It takes no pool, whose queries would commit on their own.
async function emit(tx: pg.ClientBase, topic: string, aggregateId: string, payload: unknown, headers: Carrier) {
  await tx.query("INSERT INTO outbox (topic, aggregate_id, payload, headers) VALUES ($1, $2, $3, $4)", [
    topic,
    aggregateId,
    JSON.stringify(payload), // pg would send an array as a PostgreSQL array
    JSON.stringify(headers),
  ]);
}

async function place(db: pg.ClientBase, customer: string, cents: number, headers: Carrier): Promise<string> {
  const id = randomUUID();
  await db.query("BEGIN");
  try {
    await db.query("INSERT INTO orders (id, customer, cents) VALUES ($1, $2, $3)", [id, customer, cents]);
    await emit(db, "order.placed", id, { id, customer, cents }, headers);
    await db.query("COMMIT");
  } catch (err) {
    await db.query("ROLLBACK");
    throw err;
  }
  return id;
}

// ensureTables creates the tables. PostgreSQL refuses that to a role that may create none, even if a migration has created them.
async function ensureTables(db: pg.ClientBase): Promise<void> {
  try {
    await db.query(await readFile(new URL("tables.sql", import.meta.url), "utf8"));
  } catch (err) {
    // The role lacks the privilege, or may use no schema of its search_path.
    const refused = err instanceof pg.DatabaseError && (err.code === "42501" || err.code === "3F000");
    if (!refused) throw err;
    const absent = await db.query("SELECT WHERE to_regclass('orders') IS NULL");
    if (absent.rowCount === 0) return;
    console.error(`missing tables: orders; this role cannot create them from tables.sql: ${err.message}`);
    process.exit(1);
  }
}

const [customer, cents] = process.argv.slice(2);
if (!customer || !Number.isSafeInteger(Number(cents))) {
  console.error("usage: node order.mts CUSTOMER CENTS");
  process.exit(1);
}
const headers: Carrier = {};
// In a service: propagation.inject(context.active(), headers) of @opentelemetry/api.
if (process.env.TRACEPARENT) headers.traceparent = process.env.TRACEPARENT;
const db = new pg.Client(process.env.DATABASE_URL);
await db.connect();
try {
  await ensureTables(db);
  console.log(await place(db, customer, Number(cents), headers));
} finally {
  await db.end();
}
