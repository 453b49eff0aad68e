// A consumer of relay's events in TypeScript: an example to copy from.
//
//     npm install @nats-io/transport-node@3.4 @nats-io/jetstream@3.4 pg
//     DATABASE_URL='postgres://db1/... postgres://db2/...' NATS_URL=nats://n1,nats://n2,nats://n3 node shipping.mts
//
// Node.js runs TypeScript from 22.18 on; for an older one, tsc makes JavaScript of it. Both packages of NATS need the same
// version. pg takes only one host in a URL, so DATABASE_URL can have several URLs.
//
// If NATS needs a login, set NATS_USER and NATS_PASSWORD, and for a private authority NATS_CA. With CONSUMER and STREAM, the
// role and the NATS user of docs/production.md suffice. docs/any-language.md has that command, and explains each step.
//
// Each event takes effect once, although it can be delivered twice: the transaction of the effect also inserts the event's
// id into processed_events, and the message is acked after the commit. Only one message is in flight, which keeps the order.
// If the program dies before the commit, nothing has changed, and the event is delivered again. If it dies after the commit,
// the next delivery finds the id and is only acked.
//
// The program creates the tables of tables.sql, or expects them if its role may not create tables. It waits for both servers
// and reconnects to them for ever, and recreates its JetStream consumer if that is deleted.
//
// A failing event is retried each second and blocks those after it, until the cause is fixed or, if you set ATTEMPTS, until
// that delivery. An unreadable event moves to inbox_dead at once. The program serves `relay inbox retry` and `redeliver`.

import { readFile } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import {
  AckPolicy,
  type Consumer,
  JetStreamApiCodes,
  JetStreamApiError,
  type JsMsg,
  jetstream,
  jetstreamManager,
} from "@nats-io/jetstream";
import { connect, type NatsConnection, nanos } from "@nats-io/transport-node";
import pg from "pg";

const CONSUMER = process.env.CONSUMER ?? "shipping-typescript";
const STREAM = process.env.STREAM ?? "OUTBOX";
const ATTEMPTS = Number(process.env.ATTEMPTS ?? Infinity);
const USED_TABLES = ["shipments", "processed_events", "inbox_dead", "inbox_horizons"];
const CLAIM = "INSERT INTO processed_events (consumer, event_id) VALUES ($1, $2) ON CONFLICT DO NOTHING";
const EVENT = "WHERE consumer = $1 AND event_id = $2";
const RENEW = `UPDATE processed_events SET processed_at = now() ${EVENT}`;
// pg can tell a vanished host from a slow statement only by time, so this must exceed your slowest statement.
const STATEMENT_MS = 10_000;

// The event itself is wrong, so another attempt would not help.
class UnreadableError extends Error {}

// The connection is to blame rather than the event.
class OutageError extends Error {}

function orderId(payload: Uint8Array): string {
  try {
    const { id } = JSON.parse(new TextDecoder().decode(payload));
    if (typeof id === "string" && /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/i.test(id)) return id;
    throw new TypeError("the order's id is no UUID");
  } catch (err) {
    throw new UnreadableError(String(err));
  }
}

async function ship(db: pg.Client, subject: string, payload: Uint8Array): Promise<void> {
  if (subject.endsWith("order.placed")) {
    await db.query("INSERT INTO shipments (consumer, order_id) VALUES ($1, $2)", [CONSUMER, orderId(payload)]);
  } else if (subject.endsWith("order.cancelled")) {
    await db.query("DELETE FROM shipments WHERE consumer = $1 AND order_id = $2", [CONSUMER, orderId(payload)]);
  }
}

async function transaction(db: pg.Client, work: () => Promise<unknown>): Promise<void> {
  try {
    await db.query(`BEGIN; SET LOCAL statement_timeout = ${STATEMENT_MS}`);
    await work();
    await db.query("COMMIT");
  } catch (err) {
    const rolledBack = await db.query({ text: "ROLLBACK", query_timeout: 2000 } as pg.QueryConfig).catch(() => null);
    const readOnly = err instanceof pg.DatabaseError && err.code === "25006";
    throw !rolledBack || readOnly ? new OutageError(String(err)) : err;
  }
}

// once commits the effect together with the event's id, and skips it for a duplicate.
function once(db: pg.Client, message: JsMsg, eventId: string, effect: () => Promise<unknown>): Promise<void> {
  return transaction(db, async () => {
    if ((await db.query(CLAIM, [CONSUMER, eventId])).rowCount !== 1) {
      // The id must outlive a repair's copy, too.
      if (message.headers?.has("Relay-Repaired")) await db.query(RENEW, [CONSUMER, eventId]);
      return;
    }
    // After a replay, a retry of the event's old dead letter would repeat the effect.
    await db.query(`DELETE FROM inbox_dead ${EVENT}`, [CONSUMER, eventId]);
    await effect();
  });
}

// An error can quote the payload, and PostgreSQL refuses NUL in text.
const reasonOf = (err: unknown): string => JSON.stringify(String(err));

async function deadLetter(db: pg.Client, message: JsMsg, eventId: string, reason: string): Promise<void> {
  const { info, seq, subject, data } = message;
  const headers = Object.fromEntries(message.headers ?? []);
  await once(db, message, eventId, () =>
    db.query(
      `INSERT INTO inbox_dead (consumer, event_id, stream, stream_sequence, subject, headers, payload, reason, attempts)
       VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9)`,
      [CONSUMER, eventId, info.stream, seq, subject, headers, data, reason, info.deliveryCount],
    ),
  );
  console.log(`event ${JSON.stringify(eventId)} is in inbox_dead: ${reason}`);
  message.term();
}

async function handle(db: pg.Client, message: JsMsg): Promise<void> {
  const eventId = message.headers?.get("Nats-Msg-Id"); // without it a duplicate could not be recognised
  if (!eventId) return deadLetter(db, message, `${message.info.stream} message ${message.seq}`, "no Nats-Msg-Id");
  try {
    await once(db, message, eventId, () => ship(db, message.subject, message.data));
  } catch (err) {
    if (err instanceof OutageError) throw err;
    if (err instanceof UnreadableError || message.info.deliveryCount >= ATTEMPTS) {
      return deadLetter(db, message, eventId, reasonOf(err));
    }
    console.log(`event ${JSON.stringify(eventId)} failed, trying again: ${reasonOf(err)}`);
    message.nak(1000);
    return;
  }
  await message.ackAck().catch(() => {}); // waits for the server; if the ack gets lost, the event comes again
}

// retryDeadLetter serves the first request for a retry, a negative number of attempts. It returns false if there is none.
async function retryDeadLetter(db: pg.Client): Promise<boolean> {
  const first = "SELECT event_id FROM inbox_dead WHERE consumer = $1 AND attempts < 0 ORDER BY stream_sequence LIMIT 1";
  const [request] = (await db.query<{ event_id: string }>(first, [CONSUMER])).rows;
  if (!request) return false;
  const key = [CONSUMER, request.event_id];
  const asked = `${EVENT} AND attempts < 0`; // another replica may have served the request by now
  try {
    await transaction(db, async () => {
      await db.query(CLAIM, key); // a dead letter is claimed already, unless a replay has deleted the ids
      const take = `DELETE FROM inbox_dead ${asked} RETURNING subject, payload`;
      const [dead] = (await db.query<{ subject: string; payload: Uint8Array }>(take, key)).rows;
      if (dead) await ship(db, dead.subject, dead.payload);
    });
  } catch (err) {
    if (err instanceof OutageError) throw err;
    console.log(`event ${JSON.stringify(request.event_id)} stays in inbox_dead: ${reasonOf(err)}`);
    const failed = `UPDATE inbox_dead SET attempts = -attempts, failed_at = now(), reason = $3 ${asked}`;
    await db.query(failed, [...key, reasonOf(err)]);
  }
  return true;
}

// ensureConsumer creates the JetStream consumer if it is missing. One that exists keeps its settings.
async function ensureConsumer(nc: NatsConnection): Promise<Consumer> {
  const { consumers } = jetstream(nc);
  try {
    return await consumers.get(STREAM, CONSUMER);
  } catch (err) {
    const missing = err instanceof JetStreamApiError && err.code === JetStreamApiCodes.ConsumerNotFound;
    if (!missing) throw err;
  }
  const manager = await jetstreamManager(nc, { checkAPI: false }); // the check needs the permission for $JS.API.INFO
  const config = { durable_name: CONSUMER, ack_policy: AckPolicy.Explicit, ack_wait: nanos(5000), max_ack_pending: 1 };
  await manager.consumers.add(STREAM, config);
  console.log("created the JetStream consumer");
  return consumers.get(STREAM, CONSUMER);
}

// register tells `relay verify` that a new service has pruned no ids. A service with acks or ids may have pruned some.
async function register(db: pg.Client, events: Consumer): Promise<void> {
  const info = await events.info(true); // as of the look-up, without another request
  if (info.ack_floor.consumer_seq > 0) return;
  await db.query(
    `INSERT INTO inbox_horizons (consumer) SELECT $1::text
     WHERE NOT EXISTS (SELECT FROM processed_events WHERE consumer = $1) ON CONFLICT DO NOTHING`,
    [CONSUMER],
  );
}

async function consume(db: pg.Client, nc: NatsConnection, stop: AbortSignal): Promise<void> {
  let events: Consumer | undefined;
  let nextCheck = 0;
  while (!stop.aborted) {
    if (!events || performance.now() >= nextCheck) {
      if (await retryDeadLetter(db)) continue;
      events = await ensureConsumer(nc); // a fetch from a deleted consumer can look as if there were no message
      await register(db, events);
      nextCheck = performance.now() + 5000;
    }
    const message = await events.next({ expires: 1000 });
    if (message) await handle(db, message);
  }
}

// connectDatabase connects to the host that accepts writes. Without its limits, a host that vanishes blocks for many minutes.
async function connectDatabase(): Promise<pg.Client> {
  const failures: unknown[] = [];
  for (const connectionString of (process.env.DATABASE_URL ?? "").split(" ")) {
    const db = new pg.Client({ connectionString, connectionTimeoutMillis: 3000, query_timeout: STATEMENT_MS + 2000 });
    db.on("error", () => {}); // would end the program; the next query fails instead
    try {
      await db.connect();
      if ((await db.query("SHOW transaction_read_only")).rows[0].transaction_read_only === "off") return db;
      failures.push(`${db.host} is read-only`);
    } catch (err) {
      failures.push(err);
    }
    await db.end();
  }
  throw new OutageError(failures.join("; "));
}

async function withDatabase(work: (db: pg.Client) => Promise<unknown>): Promise<void> {
  const db = await connectDatabase();
  try {
    await work(db);
  } finally {
    await Promise.race([db.end(), sleep(1000)]); // a vanished host does not acknowledge the end
    db.connection.stream.destroy();
  }
}

// ensureTables creates the tables. PostgreSQL refuses that to a role that may create none, even if a migration has created them.
async function ensureTables(db: pg.Client, tables: string): Promise<void> {
  try {
    await db.query(tables);
  } catch (err) {
    // The role lacks the privilege, or may use no schema of its search_path.
    const refused = err instanceof pg.DatabaseError && (err.code === "42501" || err.code === "3F000");
    if (!refused) throw err;
    const absent = "SELECT name FROM unnest($1::text[]) name WHERE to_regclass(name) IS NULL";
    const { rows } = await db.query<{ name: string }>(absent, [USED_TABLES]);
    if (rows.length === 0) return;
    const missing = rows.map((row) => row.name).join(", ");
    console.error(`missing tables: ${missing}; this role cannot create them from tables.sql: ${err.message}`);
    process.exit(1);
  }
}

// The client ignores tls:// in a URL, and demands TLS only if it has this option. Without NATS_CA it trusts the public authorities.
async function tlsOptions(urls: string[] = []): Promise<{ ca?: string } | undefined> {
  const authority = process.env.NATS_CA;
  if (authority) return { ca: await readFile(authority, "utf8") };
  return urls.some((url) => url.startsWith("tls://")) ? {} : undefined;
}

const tables = await readFile(new URL("tables.sql", import.meta.url), "utf8");
const servers = process.env.NATS_URL?.split(",");
// By default the client needs six minutes to notice a silent server, and stops reconnecting after ten attempts.
// A user and a password in the URL do not count here: they are options of their own, user and pass.
const options = {
  servers,
  user: process.env.NATS_USER,
  pass: process.env.NATS_PASSWORD,
  tls: await tlsOptions(servers),
  pingInterval: 3000,
  timeout: 2000,
  maxReconnectAttempts: -1,
};
// While the client waits for its first connection, it reports no error, not even a wrong authority. So one attempt goes first.
try {
  const trial = await connect(options);
  await trial.close();
} catch (err) {
  console.log(`cannot connect to NATS, waiting: ${err}`);
}
// Without waitOnFirstConnect the client forgets each server that is down at the start, and cannot fall back on it later.
const nc = await connect({ ...options, waitOnFirstConnect: true });
const stop = new AbortController();
for (const name of ["SIGINT", "SIGTERM"]) process.once(name, () => stop.abort());
let hasTables = false;
while (!stop.signal.aborted && !nc.isClosed()) {
  try {
    await withDatabase(async (db) => {
      // Only once: a table that is dropped later must not come back empty.
      if (!hasTables) await ensureTables(db, tables);
      hasTables = true;
      await consume(db, nc, stop.signal);
    });
  } catch (err) {
    console.log(`cannot consume, reconnecting: ${err}`);
    await sleep(1000);
  }
}
await nc.close();
const refused = await nc.closed(); // is set if NATS has closed the connection for good, for example after a new password
if (refused) throw refused;
