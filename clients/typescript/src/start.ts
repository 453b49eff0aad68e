// Where a service begins: at its startTime, and at the start that inbox_consumers has recorded for it.
//
// A migration or a service in Go records that start, which is a time of storage. startTime is a time of commit.

import type { Access } from "./access.js";
import type { Config } from "./config.js";
import type { Consumer } from "./consumer.js";
import type { Database } from "./database.js";
import type { Delivery } from "./deliveries.js";
import { SetupError } from "./errors.js";
import { committedAt, isRepaired, microsOf, parseTime } from "./event.js";

const READ = "SELECT history ->> 'start' AS text FROM inbox_consumers WHERE stream = $1 AND durable = $2";

/** The reason why an event is recorded without an effect. */
export type Exclusion = "before startTime" | "repaired history";

/** Knows where the service begins, and so which events are too old for it. The loops share it. */
export class Start {
  readonly #config: Config;
  readonly #consumer: Consumer;
  /** The start as it is recorded, with its nanoseconds. */
  #text: string | undefined;
  #recorded: bigint | undefined;
  #hasWarned = false;

  constructor(config: Config, consumer: Consumer) {
    this.#config = config;
    this.#consumer = consumer;
  }

  async read(db: Database, access: Access): Promise<void> {
    const { stream, name, log } = this.#config;
    if (access.start === false && !this.#hasWarned) {
      this.#hasWarned = true;
      log.warn(
        "cannot read the service's start, so a new JetStream consumer would also get the events before it: " +
          "grant this role SELECT on inbox_consumers",
      );
    }
    if (!access.start) return;
    const row = await db.row<{ text: string }>(READ, stream, `${name} start`);
    const recorded = parseTime(row?.text);
    if (row && recorded === undefined) {
      const quoted = JSON.stringify(row.text);
      throw new SetupError(`the service's start in inbox_consumers is ${quoted}: want a time as in RFC 3339`);
    }
    if (row && row.text !== this.#text) {
      log.info(`the service's recorded start is ${row.text}, so a new JetStream consumer gets no earlier message`);
    }
    this.#text = row?.text;
    this.#recorded = recorded;
  }

  /** Computes the time of storage at which a new JetStream consumer begins, or nothing for the whole stream. */
  ofNewConsumer(): string | undefined {
    const { startTime, handlers } = this.#config;
    if (!startTime) return this.#text;
    if (this.#recorded === undefined) {
      // Several subjects would need a consumer without a filter at first, which a work queue refuses.
      return Object.keys(handlers).length === 1 ? startTime.toISOString() : undefined;
    }
    return microsOf(startTime) > this.#recorded ? startTime.toISOString() : this.#text;
  }

  /**
   * Returns the reason why an event precedes the service's start, or nothing if it is to be handled.
   *
   * The time of the commit decides, because a repair stores old events with new times.
   */
  async excludes({ event, storedAt }: Delivery): Promise<Exclusion | undefined> {
    const { startTime } = this.#config;
    if (startTime && (committedAt(event) ?? storedAt) < microsOf(startTime)) return "before startTime";
    const recorded = this.#recorded;
    if (recorded === undefined || !isRepaired(event)) return undefined;
    const committed = committedAt(event);
    if (committed === undefined || committed >= recorded) return undefined;
    // In the original stream, a repair has sent only what was missing, and that event still needs its effect.
    const stream = await this.#consumer.streamInfo();
    const created = parseTime(stream.created);
    return created && created > recorded ? "repaired history" : undefined;
  }
}
