// What a replica does before its first fetch, after an outage, and every five seconds.

import { Access } from "./access.js";
import type { Config } from "./config.js";
import type { Consumer } from "./consumer.js";
import type { Database } from "./database.js";
import { SetupError } from "./errors.js";
import { History } from "./history.js";
import type { Inbox } from "./inbox.js";
import { Retries } from "./retries.js";
import { Start } from "./start.js";
import { prepareTables } from "./tables.js";

const EVERY = 5000;

// This row tells `relay verify` that a service without acks has pruned no ids.
const REGISTER = `INSERT INTO inbox_horizons (consumer) SELECT $1
  WHERE NOT EXISTS (SELECT FROM processed_events WHERE consumer = $1) ON CONFLICT DO NOTHING`;

/**
 * Checks the role's privileges, the service's start and its JetStream consumer, and runs requested retries.
 *
 * The loops share it, and read its findings in access and start.
 */
export class Checks {
  readonly access = new Access();
  readonly start: Start;
  readonly #config: Config;
  readonly #consumer: Consumer;
  readonly #history: History;
  readonly #retries: Retries;
  #hasTables = false;
  #running: Promise<void> | undefined;
  #due = 0;

  constructor(config: Config, consumer: Consumer) {
    this.start = new Start(config, consumer);
    this.#config = config;
    this.#consumer = consumer;
    this.#history = new History(config);
    this.#retries = new Retries(config);
  }

  /** Creates what is missing on both servers, or throws a SetupError. It calls no handler. */
  async prepare(db: Database): Promise<void> {
    // Only once: a table that is dropped later must not come back empty.
    if (!this.#hasTables) await prepareTables(db, this.#config, await this.#consumer.hasAcks());
    this.#hasTables = true;
    await this.#inspect(db);
    if (this.#config.concurrency > 1 && !this.access.queues) {
      throw new SetupError(
        "concurrency needs SELECT, INSERT, UPDATE and DELETE on the table inbox_held, " +
          "which `relay outbox ddl --inbox` creates, in a database with the encoding UTF8",
      );
    }
  }

  areDue(): boolean {
    return performance.now() >= this.#due;
  }

  areRunning(): boolean {
    return this.#running !== undefined;
  }

  /**
   * Runs the checks and then the requested retries of dead letters, or waits for the loop that is running them.
   *
   * The other loops wait so that no new event overtakes a retry. They also share the running loop's error. If each
   * tried in turn, each would wait out its own silent connection.
   */
  async runWithRetries(db: Database, inbox: Inbox): Promise<void> {
    await db.connect(); // a loop that gets no connection must not fail the others
    this.#running ??= this.#run(db, inbox).finally(() => {
      this.#running = undefined;
    });
    await this.#running;
  }

  async #run(db: Database, inbox: Inbox): Promise<void> {
    this.#due = 0;
    await this.#inspect(db);
    await this.#retries.serve(inbox);
    this.#due = performance.now() + EVERY;
  }

  /** Reads the role's privileges and the service's start, ensures the JetStream consumer, and records its filter. */
  async #inspect(db: Database): Promise<void> {
    await this.access.read(db);
    await this.start.read(db, this.access);
    // A fetch from a deleted consumer can look as if there were no message.
    const info = await this.#consumer.ensure(this.start.ofNewConsumer());
    if (info.ack_floor.consumer_seq === 0) await db.query(REGISTER, this.#config.name);
    await this.#history.record(db, info);
  }
}
