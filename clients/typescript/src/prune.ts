// Deletes old ids once a day, in short steps between the events.

import { millis } from "@nats-io/transport-node";
import { type Config, DAY } from "./config.js";
import type { Consumer } from "./consumer.js";
import type { Database } from "./database.js";
import { describe } from "./errors.js";

const RETRY_AFTER = 600_000;
const MARGIN = 60_000; // between the clocks of two servers
const BLOCKS = 128; // of the table, for one statement

const CUT_OFF = `SELECT (extract(epoch FROM now()) - $1)::text AS "cutOff"`;
const RAISE_HORIZON = `INSERT INTO inbox_horizons AS h (consumer, pruned_before) VALUES ($1, to_timestamp($2))
  ON CONFLICT (consumer) DO UPDATE SET pruned_before = greatest(h.pruned_before, excluded.pruned_before)`;
const SIZE = "SELECT pg_relation_size('processed_events') / current_setting('block_size')::int AS blocks";
// A team's own table can have a date, or a time in an unknown zone. Its rows stay for another day.
// A duplicate in inbox_held outlives its message, and needs its id, also one that is qualified with its source.
const DELETE = `DELETE FROM processed_events p WHERE ctid >= $1::tid AND ctid < $2::tid AND consumer = $3
  AND processed_at < to_timestamp($4)
    - CASE pg_typeof(processed_at) WHEN 'timestamptz'::regtype THEN interval '0' ELSE '1 day' END
  AND NOT EXISTS (SELECT FROM inbox_held h WHERE h.consumer = p.consumer AND h.event_id = p.event_id)
  AND NOT EXISTS (SELECT FROM inbox_held h
    WHERE h.consumer = p.consumer AND h.event_id = split_part(p.event_id, ' from ', 1))`;

/** Deletes a service's old ids from processed_events once a day, in short steps. One loop owns it. */
export class Pruner {
  readonly #config: Config;
  readonly #age: number;
  readonly #db: Database;
  readonly #consumers: Consumer[];
  #steps: AsyncGenerator<number> | undefined;
  #due = 0;

  constructor(config: Config, age: number, db: Database, consumers: Consumer[]) {
    this.#config = config;
    this.#age = age;
    this.#db = db;
    this.#consumers = consumers;
  }

  isDue(): boolean {
    return performance.now() >= this.#due;
  }

  /** Runs the next step of deleting old ids, and schedules the one after it. A failure only postpones the prune. */
  async step(): Promise<void> {
    this.#steps ??= this.#prune(this.#age);
    try {
      const { done, value: pause } = await this.#steps.next();
      if (done) this.#steps = undefined;
      this.#due = performance.now() + (done ? DAY : pause);
    } catch (err) {
      this.#config.log.warn(`cannot prune, trying again later: ${describe(err)}`);
      this.#db.close(); // a statement that has timed out may still run
      this.#steps = undefined;
      this.#due = performance.now() + RETRY_AFTER;
    }
  }

  /** Deletes old ids from processed_events in batches, and yields the milliseconds to wait after each step. */
  async *#prune(age: number): AsyncGenerator<number> {
    const { name, log } = this.#config;
    const [{ cutOff }] = (await this.#db.query(CUT_OFF, age / 1000)).rows;
    const stream = await this.#consumers[0].streamInfo();
    const maxAge = millis(stream.config.max_age);
    if (!maxAge || age < maxAge + MARGIN) {
      log.warn(
        `not pruning: the age must exceed the stream's max_age (${maxAge ? `${maxAge} ms` : "unlimited"}) by a minute`,
      );
      return;
    }
    // The backlog can have a repair's copy of an old event, whose id is renewed only when the copy is handled.
    for (const consumer of this.#consumers) {
      while (!(await this.#hasAcked(consumer, stream.state.last_seq))) yield 1000;
    }
    await this.#db.query(RAISE_HORIZON, name, cutOff);
    const [{ blocks }] = (await this.#db.query(SIZE)).rows;
    let deleted = 0;
    for (let block = 0; block < Number(blocks); block += BLOCKS) {
      const batch = await this.#db.query(DELETE, `(${block},0)`, `(${block + BLOCKS},0)`, name, cutOff);
      deleted += batch.rowCount ?? 0;
      yield 100;
    }
    log.info(`pruned ${deleted} ids`);
  }

  async #hasAcked(consumer: Consumer, sequence: number): Promise<boolean> {
    const info = await consumer.info();
    const isIdle = info.num_pending === 0 && info.num_ack_pending === 0; // a filter can keep the ack floor behind
    return isIdle || info.ack_floor.stream_seq >= sequence;
  }
}
