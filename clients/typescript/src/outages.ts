// Logs the outages of a replica, and their ends, once for all its loops.

import { setTimeout as sleep } from "node:timers/promises";
import type { Broker } from "./broker.js";
import type { Config } from "./config.js";
import type { Database } from "./database.js";
import { describe, SetupError } from "./errors.js";
import { type Event, labelOf } from "./event.js";

/**
 * Tracks which of a replica's loops are in an outage, so that it is logged once for all of them.
 *
 * The loops share it, and it knows each by its connection.
 */
export class Outages {
  readonly #config: Config;
  readonly #broker: Broker;
  /** The JetStream consumer that each loop reads. */
  readonly #durableOf: Map<Database, string>;
  /** The loops that do not consume. Only the first of them logs its outage. */
  readonly #waiting: Set<Database>;

  constructor(config: Config, broker: Broker, durableOf: Map<Database, string>) {
    this.#config = config;
    this.#broker = broker;
    this.#durableOf = durableOf;
    this.#waiting = new Set(durableOf.keys());
  }

  /**
   * Logs a loop's outage, closes its connection to PostgreSQL, and waits a second before its next try.
   *
   * It throws instead if the error is no outage, or if NATS has closed the connection for good.
   */
  async pause(db: Database, err: unknown, event?: Event): Promise<void> {
    if (err instanceof SetupError) throw err;
    await this.#broker.checkOpen();
    this.#waiting.add(db);
    const [first] = this.#waiting;
    if (db === first) {
      const inWork = event ? `; ${labelOf(event)}` : "";
      this.#config.log.warn(`cannot consume, reconnecting: ${describe(err)}${inWork}${this.#unreadPartitions()}`);
    }
    db.close();
    await sleep(1000);
  }

  /** Notes that a loop consumes again, and logs that the consumer is ready once all loops do. */
  resume(db: Database): void {
    this.#waiting.delete(db);
    if (this.#waiting.size === 0) this.#config.log.info(`the consumer ${JSON.stringify(this.#config.name)} is ready`);
  }

  /**
   * Returns a clause that names the partitions which no loop reads, or "" if that is none of them or all.
   *
   * With too few connections, every replica can be ready and lack the same partition.
   */
  #unreadPartitions(): string {
    const read = new Set<string>();
    for (const [db, durable] of this.#durableOf) {
      if (!this.#waiting.has(db)) read.add(durable);
    }
    const unread = [...this.#durableOf.values()].filter((durable) => !read.has(durable));
    return read.size > 0 && unread.length > 0 ? `; this replica does not read ${unread.join(", ")}` : "";
  }
}
