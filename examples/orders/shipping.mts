// A consumer of relay's events in TypeScript. docs/python-typescript.md explains it, and how to install relay-inbox.
//
//     DATABASE_URL=postgres://db1,db2/... NATS_URL=nats://n1,nats://n2,nats://n3 node shipping.mts
//
// Node.js runs TypeScript from 22.18 on; for an older one, tsc makes JavaScript of it.
//
// If NATS needs a login, set NATS_USER and NATS_PASSWORD, and for a private authority NATS_CA. With CONSUMER and STREAM, the
// role and the NATS user of docs/production.md suffice.
//
// A failing event is retried each second and blocks those after it, until the cause is fixed or, if you set ATTEMPTS, until
// that delivery. An unreadable event becomes a dead letter at once.

import { readFile } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import pg from "pg";
import { type Message, PermanentError, serve, type Transaction } from "relay-inbox";

const { env } = process;
const CONSUMER = env.CONSUMER ?? "shipping-typescript";
const DATABASE_URL = env.DATABASE_URL || "postgres://"; // pg then reads PGHOST and its other variables

function orderId(message: Message): string {
  const id = message.json<{ id?: unknown } | null>()?.id;
  if (typeof id === "string" && /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/i.test(id)) return id;
  throw new PermanentError("the order's id is no UUID");
}

async function ship(tx: Transaction, message: Message): Promise<void> {
  if (message.subject.endsWith("order.placed")) {
    await tx.query("INSERT INTO shipments (consumer, order_id) VALUES ($1, $2)", [CONSUMER, orderId(message)]);
  } else if (message.subject.endsWith("order.cancelled")) {
    await tx.query("DELETE FROM shipments WHERE consumer = $1 AND order_id = $2", [CONSUMER, orderId(message)]);
  }
}

while (!(await createShipments())) await sleep(1000);
const stop = new AbortController();
for (const name of ["SIGINT", "SIGTERM"]) process.once(name, () => stop.abort());
await serve({
  name: CONSUMER,
  databaseUrl: DATABASE_URL,
  natsUrl: env.NATS_URL ?? "nats://127.0.0.1:4222",
  stream: env.STREAM,
  handlers: { ">": ship }, // the whole stream, whatever the prefix of its subjects
  attempts: Number(env.ATTEMPTS ?? Infinity),
  natsOptions: {
    user: env.NATS_USER,
    pass: env.NATS_PASSWORD,
    tls: env.NATS_CA ? { ca: await readFile(env.NATS_CA, "utf8") } : undefined,
  },
  signal: stop.signal,
});

// createShipments stands in for a migration, so that the example runs on an empty database. Your service does not need it.
// It returns false if no host is ready.
async function createShipments(): Promise<boolean> {
  for (const connectionString of DATABASE_URL.split(" ").flatMap(urlForEachHost)) {
    const db = new pg.Client({ connectionString, connectionTimeoutMillis: 3000 });
    db.on("error", () => {}); // would end the program; the next query fails instead
    try {
      await db.connect();
      const missing = await db.query("SELECT WHERE to_regclass('shipments') IS NULL");
      if (missing.rowCount) await db.query(await readFile(new URL("tables.sql", import.meta.url), "utf8"));
      return true;
    } catch (err) {
      // The role lacks the privilege, or may use no schema of its search_path.
      const refused = err instanceof pg.DatabaseError && (err.code === "42501" || err.code === "3F000");
      if (refused) throw new Error(`missing tables: shipments; cannot create them from tables.sql: ${err.message}`);
      console.log(`cannot look for the table shipments, or create it: ${err}`);
    } finally {
      await db.end();
    }
  }
  return false;
}

// pg alone takes only one host in a URL.
function urlForEachHost(url: string): string[] {
  const [, before = url, hosts = "", after = ""] = /^(\w+:\/\/(?:[^/]*@)?)([^/?]*)(.*)/.exec(url) ?? [];
  return hosts.split(",").map((host) => before + host + after);
}
