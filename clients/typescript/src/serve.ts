// A replica's life, from its options to its stop. loop.ts has the way of an event.

import { Broker } from "./broker.js";
import { Checks } from "./checks.js";
import { type Config, configOf, type Service } from "./config.js";
import { Consumer } from "./consumer.js";
import { Database } from "./database.js";
import { describe } from "./errors.js";
import { Login } from "./login.js";
import { Loop, type Replica } from "./loop.js";
import { Outages } from "./outages.js";
import { durablesOf } from "./partitions.js";
import { Backlog } from "./queues.js";
import { runAll, runUntil } from "./tasks.js";

/**
 * Consumes events from JetStream until a stop, and calls each event's handler in a PostgreSQL transaction.
 *
 * Each event of the handlers' subjects has one effect, in order, through outages of both servers.
 *
 * @throws TypeError if an option is wrong.
 * @throws SetupError if the tables or the JetStream consumer are unusable, or if pg uses pg-native.
 * @throws Error if NATS has closed the connection for good, for example after a new password.
 */
export async function serve(service: Service): Promise<void> {
  try {
    await run(configOf(service));
  } catch (err) {
    // A web application may await this promise only at its shutdown. The wrong option can be the log itself.
    const log = typeof service?.log?.error === "function" ? service.log : console;
    log.error(`the consumer ${JSON.stringify(service?.name)} has stopped: ${describe(err)}`);
    throw err;
  }
}

async function run(config: Config): Promise<void> {
  const login = new Login(config.databaseUrl);
  const broker = await Broker.connect(config);
  if (!broker) return;
  const durables = durablesOf(config.name, Object.keys(config.handlers));
  const consumers = durables.map((durable) => new Consumer(config, broker, durable));
  const consumerOfEachLoop = consumers.flatMap((consumer) => Array<Consumer>(config.concurrency).fill(consumer));
  const databases = consumerOfEachLoop.map(() => new Database(login, config.timeout));
  const durableOf = new Map(databases.map((db, i) => [db, consumerOfEachLoop[i].durable.name]));
  const outages = new Outages(config, broker, durableOf);
  const checks = new Checks(config, consumers);
  const replica = { config, broker, consumers, checks, outages, backlog: new Backlog() };
  const loops = consumerOfEachLoop.map((consumer, i) => new Loop(replica, consumer, databases[i], { prunes: i === 0 }));
  try {
    await runUntil(config.signal, getReady(replica, databases[0], loops[0]));
    await runAll(config.signal, loops);
  } finally {
    for (const db of databases) db.end();
    await broker.close();
  }
}

/** Waits until both servers have answered and PostgreSQL accepts a loop's statements, and then calls onReady. */
async function getReady({ config, checks, outages }: Replica, db: Database, loop: Loop): Promise<void> {
  while (!config.signal.aborted) {
    try {
      await checks.prepare(db);
      await loop.rehearse();
      break;
    } catch (err) {
      if (!config.signal.aborted) await outages.pause(db, err);
    }
  }
  if (!config.signal.aborted) await config.onReady?.();
}
