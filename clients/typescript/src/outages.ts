// Logs the outages of a replica, and their ends, once for all its loops.

import { setTimeout as sleep } from "node:timers/promises";
import type { Broker } from "./broker.js";
import type { Config } from "./config.js";
import type { Database } from "./database.js";
import { describe, SetupError } from "./errors.js";
import { type Event, labelOf } from "./event.js";

/** The loops share it, and it knows each by its connection. */
export class Outages {
  readonly #config: Config;
  readonly #broker: Broker;
  /** The loops that do not consume, of which the first speaks for all. */
  readonly #waiting: Set<Database>;

  constructor(config: Config, broker: Broker, databases: Database[]) {
    this.#config = config;
    this.#broker = broker;
    this.#waiting = new Set(databases);
  }

  /** Waits a second before a loop's next try, or throws if the error is no outage. */
  async pause(db: Database, err: unknown, event?: Event): Promise<void> {
    if (err instanceof SetupError) throw err;
    await this.#broker.checkOpen();
    this.#waiting.add(db);
    const [first] = this.#waiting;
    const inWork = event ? `; ${labelOf(event)}` : "";
    if (db === first) this.#config.log.warn(`cannot consume, reconnecting: ${describe(err)}${inWork}`);
    db.close();
    await sleep(1000);
  }

  resume(db: Database): void {
    this.#waiting.delete(db);
    if (this.#waiting.size === 0) this.#config.log.info(`the consumer ${JSON.stringify(this.#config.name)} is ready`);
  }
}
