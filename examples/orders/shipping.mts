// A consumer of relay's events in TypeScript: an example to copy from.
//
//     npm install @nats-io/transport-node@3.4 @nats-io/jetstream@3.4 pg
//     DATABASE_URL=postgres://... NATS_URL=nats://... node shipping.mts
//
// Node.js runs TypeScript from 22.18 on; for an older one, tsc makes JavaScript of it. Both packages of NATS need the same
// version.
//
// Each event takes effect once, although it can be delivered twice: the transaction of the effect also inserts the event's
// id into processed_events, and the message is acked after the commit. Only one message is in flight, which keeps the order.
// If the program dies before the commit, nothing has changed, and the event is delivered again. If it dies after the commit,
// the next delivery finds the id and is only acked.
//
// The program creates the tables of tables.sql. A failing event is retried each second and blocks those after it. At delivery
// ATTEMPTS (20) it moves to inbox_dead, where `relay inbox dead` lists it; this program does not serve `relay inbox retry`.

import { readFile } from "node:fs/promises";
import { AckPolicy, type JsMsg, jetstream, jetstreamManager } from "@nats-io/jetstream";
import { connect, nanos } from "@nats-io/transport-node";
import pg from "pg";

const CONSUMER = "shipping-typescript";
const ATTEMPTS = Number(process.env.ATTEMPTS ?? 20);
const CLAIM = "INSERT INTO processed_events (consumer, event_id) VALUES ($1, $2) ON CONFLICT DO NOTHING";

async function ship(topic: string, order: { id: string }) {
  if (topic.endsWith("order.placed")) {
    await db.query("INSERT INTO shipments (consumer, order_id) VALUES ($1, $2)", [CONSUMER, order.id]);
  } else if (topic.endsWith("order.cancelled")) {
    await db.query("DELETE FROM shipments WHERE consumer = $1 AND order_id = $2", [CONSUMER, order.id]);
  }
}

// once commits the effect together with the event's id, and skips it for a duplicate.
async function once(eventId: string, effect: () => Promise<unknown>) {
  await db.query("BEGIN");
  try {
    if ((await db.query(CLAIM, [CONSUMER, eventId])).rowCount === 1) await effect();
    await db.query("COMMIT");
  } catch (err) {
    await db.query("ROLLBACK");
    throw err;
  }
}

async function deadLetter(message: JsMsg, eventId: string, reason: string) {
  const { info, seq, subject, data } = message;
  const headers = Object.fromEntries(message.headers ?? []);
  await once(eventId, () =>
    db.query(
      `INSERT INTO inbox_dead (consumer, event_id, stream, stream_sequence, subject, headers, payload, reason, attempts)
       VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9)`,
      [CONSUMER, eventId, info.stream, seq, subject, headers, data, reason, info.deliveryCount],
    ),
  );
  console.log(`event ${JSON.stringify(eventId)} is in inbox_dead: ${reason}`);
  message.term();
}

async function handle(message: JsMsg): Promise<void> {
  const eventId = message.headers?.get("Nats-Msg-Id"); // without it a duplicate could not be recognised
  if (!eventId) return deadLetter(message, `${message.info.stream} message ${message.seq}`, "no Nats-Msg-Id");
  try {
    await once(eventId, () => ship(message.subject, message.json()));
  } catch (err) {
    const reason = JSON.stringify(String(err)); // it can quote the payload, and PostgreSQL refuses NUL in text
    if (message.info.deliveryCount >= ATTEMPTS) return deadLetter(message, eventId, reason);
    console.log(`event ${JSON.stringify(eventId)} failed, trying again: ${reason}`);
    message.nak(1000);
    return;
  }
  await message.ackAck().catch(() => {}); // waits for the server; if the ack gets lost, the event comes again
}

// A lost database connection ends the program: let a supervisor restart it.
const db = new pg.Client(process.env.DATABASE_URL);
await db.connect();
await db.query(await readFile(new URL("tables.sql", import.meta.url), "utf8"));
// A user and a password in the URL do not count here: they are options of their own, user and pass.
const nc = await connect({ servers: process.env.NATS_URL, maxReconnectAttempts: -1 });
const stream = process.env.STREAM ?? "OUTBOX";
const config = { durable_name: CONSUMER, ack_policy: AckPolicy.Explicit, ack_wait: nanos(5000), max_ack_pending: 1 };
await (await jetstreamManager(nc)).consumers.add(stream, config);
const consumer = await jetstream(nc).consumers.get(stream, CONSUMER);
const messages = await consumer.consume({ max_messages: 1, abort_on_missing_resource: true });
for (const name of ["SIGINT", "SIGTERM"]) process.once(name, () => messages.stop());
for await (const message of messages) await handle(message);
await db.end();
await nc.close();
const refused = await nc.closed(); // is set if NATS has closed the connection for good, for example after a new password
if (refused) throw refused;
