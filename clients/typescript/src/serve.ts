// The service's loop, from the first connection to the stop.

import { setTimeout as sleep } from "node:timers/promises";
import type { ConsumerInfo } from "@nats-io/jetstream";
import type { NatsConnection } from "@nats-io/transport-node";
import { closeBroker, connectBroker } from "./broker.js";
import { type Config, configOf, type Service } from "./config.js";
import { Consumer } from "./consumer.js";
import { Database } from "./database.js";
import { describe, SetupError } from "./errors.js";
import { Inbox } from "./inbox.js";
import { Pruner } from "./prune.js";
import { prepareTables } from "./tables.js";

const CHECK_EVERY = 5000;

/**
 * Gives each event of the handlers' subjects one effect, in order, through outages of both servers.
 *
 * @throws TypeError if an option is wrong.
 * @throws SetupError if the tables or the JetStream consumer are unusable.
 * @throws Error if NATS has closed the connection for good, for example after a new password.
 */
export async function serve(service: Service): Promise<void> {
  const config = configOf(service);
  const db = new Database(config);
  const nc = await connectBroker(config);
  if (!nc) return;
  try {
    await run(config, db, nc);
  } finally {
    db.close();
    await closeBroker(nc);
  }
}

async function run(config: Config, db: Database, nc: NatsConnection): Promise<void> {
  const { signal, log } = config;
  const consumer = new Consumer(config, nc);
  const inbox = new Inbox(config, db);
  const pruner = new Pruner(config, db, consumer);

  /** This asks both servers, and precedes the first fetch. So nobody counts up deliveries during an outage. */
  async function check(): Promise<ConsumerInfo> {
    const info = await consumer.ensure(); // a fetch from a deleted consumer can look as if there were no message
    if (info.ack_floor.consumer_seq === 0) await inbox.register();
    while (!signal.aborted && (await inbox.retryDeadLetter())) {}
    return info;
  }

  async function consume(info: ConsumerInfo): Promise<void> {
    let checked = performance.now();
    while (!signal.aborted) {
      if (performance.now() - checked > CHECK_EVERY) {
        await check();
        checked = performance.now();
      } else {
        const delivery = await consumer.fetch(info);
        if (delivery) await inbox.handle(delivery);
      }
      await pruner.step();
    }
  }

  let hasTables = false;
  while (!signal.aborted) {
    try {
      // Only once: a table that is dropped later must not come back empty.
      if (!hasTables) await prepareTables(db, config.name);
      hasTables = true;
      const info = await check();
      log.info(`the consumer ${JSON.stringify(config.name)} is ready`);
      await consume(info);
    } catch (err) {
      if (err instanceof SetupError) throw err;
      if (nc.isClosed()) throw new Error("NATS has closed the connection", { cause: await nc.closed() });
      log.warn(`cannot consume, reconnecting: ${describe(err)}`);
      db.close();
      await sleep(1000);
    }
  }
}
