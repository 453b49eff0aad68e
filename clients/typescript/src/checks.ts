// What a replica does before its first fetch, after an outage, and every five seconds.
//
// The check of the service concerns all loops. That of a JetStream consumer concerns only the loops that read it, so more
// partitions do not pause a loop for longer.

import { Access } from "./access.js";
import type { Config } from "./config.js";
import type { Consumer } from "./consumer.js";
import type { Database } from "./database.js";
import { SetupError } from "./errors.js";
import { History } from "./history.js";
import type { Inbox } from "./inbox.js";
import { Periodic } from "./periodic.js";
import { Retries } from "./retries.js";
import { Start } from "./start.js";
import { prepareTables } from "./tables.js";

// This row tells `relay verify` that a service without acks has pruned no ids.
const REGISTER = `INSERT INTO inbox_horizons (consumer) SELECT $1
  WHERE NOT EXISTS (SELECT FROM processed_events WHERE consumer = $1) ON CONFLICT DO NOTHING`;

/**
 * Checks the role's privileges, the service's start and its JetStream consumers, and runs requested retries.
 *
 * The loops share it, and read its findings in access and start.
 */
export class Checks {
  readonly access = new Access();
  readonly start: Start;
  readonly #config: Config;
  readonly #history: History;
  readonly #retries: Retries;
  readonly #ofService = new Periodic();
  readonly #ofConsumer: Map<Consumer, Periodic>;
  /** The consumers that had acks at their latest check. */
  readonly #acked = new Set<Consumer>();
  #hasTables = false;

  constructor(config: Config, consumers: Consumer[]) {
    this.start = new Start(config, consumers[0]);
    this.#config = config;
    this.#history = new History(config);
    this.#retries = new Retries(config);
    this.#ofConsumer = new Map(consumers.map((consumer) => [consumer, new Periodic()]));
  }

  /**
   * Creates the missing tables and JetStream consumers, and throws a SetupError if one is unusable.
   *
   * It calls no handler.
   */
  async prepare(db: Database): Promise<void> {
    // Only once: a table that is dropped later must not come back empty.
    if (!this.#hasTables) {
      for (const consumer of this.#ofConsumer.keys()) this.#noteAcks(consumer, await consumer.hasAcks());
      await prepareTables(db, this.#config, this.#acked.size > 0);
      this.#hasTables = true;
    }
    await this.#readSettings(db);
    for (const consumer of this.#ofConsumer.keys()) await this.#checkConsumer(db, consumer);
    if (this.#config.concurrency > 1 && !this.access.queues) {
      throw new SetupError(
        "concurrency needs SELECT, INSERT, UPDATE and DELETE on the table inbox_held, " +
          "which `relay outbox ddl --inbox` creates, in a database with the encoding UTF8",
      );
    }
  }

  /** Tells whether a loop that reads this consumer must call run before it goes on. */
  areDue(consumer: Consumer): boolean {
    return this.#periodicOf(consumer).isDue() || this.#ofService.isDue();
  }

  mayBeRetrying(): boolean {
    return this.#ofService.isRunning();
  }

  /**
   * Runs the checks that are due for a loop, and the requested retries, or waits for the loop that is running them.
   *
   * All loops wait for the retries, so that no new event overtakes those.
   */
  async run(db: Database, inbox: Inbox, consumer: Consumer, { evenIfRecent = false } = {}): Promise<void> {
    const ofConsumer = this.#periodicOf(consumer);
    if (evenIfRecent || ofConsumer.isDue()) await ofConsumer.run(db, () => this.#checkConsumer(db, consumer));
    if (evenIfRecent || this.#ofService.isDue()) await this.#ofService.run(db, () => this.#checkService(db, inbox));
  }

  #periodicOf(consumer: Consumer): Periodic {
    return this.#ofConsumer.get(consumer) as Periodic;
  }

  async #checkService(db: Database, inbox: Inbox): Promise<void> {
    await this.#readSettings(db);
    await this.#retries.serve(inbox);
  }

  /**
   * Creates a JetStream consumer if it is missing, checks its settings, records its filter in inbox_consumers, and
   * registers the service in inbox_horizons if it has neither acks nor ids.
   *
   * A fetch from a deleted consumer can look as if there were no message.
   */
  async #checkConsumer(db: Database, consumer: Consumer): Promise<void> {
    const info = await consumer.ensure(() => this.#startOfNewConsumer(db));
    this.#noteAcks(consumer, info.ack_floor.consumer_seq > 0);
    if (this.#acked.size === 0) await db.query(REGISTER, this.#config.name);
    await this.#history.record(db, consumer.durable, info);
  }

  #noteAcks(consumer: Consumer, hasAcks: boolean): void {
    if (hasAcks) this.#acked.add(consumer);
    else this.#acked.delete(consumer);
  }

  /** Rereads the privileges and the recorded start, and returns the time at which a new consumer begins, if any. */
  async #startOfNewConsumer(db: Database): Promise<string | undefined> {
    await this.#readSettings(db);
    return this.start.ofNewConsumer();
  }

  /** Reloads the role's privileges and the service's start from PostgreSQL into this object. */
  async #readSettings(db: Database): Promise<void> {
    await this.access.read(db);
    await this.start.read(db, this.access);
  }
}
