// A queue in inbox_held for each aggregate, so that several loops can work and each aggregate keeps its order.
//
// JetStream has one message in flight, and gets its ack when the row has committed, so the rows have the stream's order.
// Only the first row of a queue is handed out, and it is deleted after its event's commit. A transaction's advisory lock
// marks it as taken. That only saves work: if two loops get one row, the second claim waits for the first.

import { createHash } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import type { Access } from "./access.js";
import { ANY_TIME, BY_KEY, type Turn, withoutQueue, withRowLock } from "./claim_statement.js";
import type { Config } from "./config.js";
import type { Database } from "./database.js";
import { aggregateOf, COLUMNS, type Event, type EventRow, fromRow, SELECTED, storable, toRow } from "./event.js";

const MOST_ROWS = 1000; // a longer backlog stays in the stream, where relay status sees it
const KEY_LENGTH = 200; // characters; aggregates that begin alike share a queue
const WARN_EVERY = 300_000;

const SERVICE = "WHERE consumer = $1 AND stream = $2";
const QUEUE = `${SERVICE} AND aggregate_id = $3`;
const ROW = `${QUEUE} AND place = $4 AND event_id = $5`; // a failover can issue a place again
const FIRST = `FROM inbox_held ${QUEUE} ORDER BY place LIMIT 1`;
const TAKEN = `aggregate_id AS queue, place::text, attempts::int, ${SELECTED}`;
// This skips the rows that other loops have locked. It reserves no row, because its lock ends with the statement.
const isFree = (locks: string): string => `pg_try_advisory_xact_lock(${locks} # place)`;
// An index scan would fetch a page for each dead row, whereas the other scans read each page once.
const BY_PAGE = "SET LOCAL enable_indexscan = off";

// A second delivery writes too, so that its commit also waits for a synchronous standby.
const STORE = `INSERT INTO inbox_held AS h (consumer, aggregate_id, ${COLUMNS})
  VALUES ($1, $2, $3, $4, $5, $6, $7::jsonb, $8)
  ON CONFLICT (consumer, event_id, stream, stream_sequence) DO UPDATE SET attempts = h.attempts`;
const TAKE_FIRST = `${BY_KEY}; SELECT ${TAKEN} FROM (SELECT * ${FIRST}) front WHERE ${isFree("$4")}`;
// The fewest failures come first, because a failing event may depend on one of another aggregate.
// A row that is less than a second old is left to the loop that has stored it.
const SEARCH = `${BY_PAGE};
  WITH queued AS (SELECT ctid AS tid, aggregate_id, place, attempts, due_at FROM inbox_held ${SERVICE}),
  fronts AS (SELECT DISTINCT ON (aggregate_id) * FROM queued ORDER BY aggregate_id, place),
  ranked AS MATERIALIZED (SELECT * FROM fronts WHERE due_at NOT BETWEEN now() - interval '1 s' AND clock_timestamp()
    AND place <> ALL ($4::bigint[]) ORDER BY attempts, place)
  SELECT * FROM (SELECT count(*)::int FROM queued) backlog LEFT JOIN (SELECT ${TAKEN} FROM inbox_held
    WHERE ctid = (SELECT tid FROM ranked WHERE ${isFree("$3")} LIMIT 1)) front ON true`;
const LARGEST = `${BY_PAGE}; SELECT aggregate_id AS queue, count(*) FROM inbox_held ${SERVICE}
  GROUP BY aggregate_id ORDER BY count(*) DESC LIMIT 1`;
// The deletion need not wait for the disk: a row that comes back after a crash is a duplicate.
const DELETE = `SET LOCAL synchronous_commit = off; DELETE FROM inbox_held ${ROW};
  ${BY_KEY}; SELECT place ${FIRST}`;
// due_at stays the time of arrival, so that InboxHeldEvents sees an event that keeps failing.
// Another replica can repeat an attempt before it is counted, which must not bring the dead letter forward.
const COUNT_FAILURE = `UPDATE inbox_held SET attempts = greatest(attempts, $6) ${ROW}`;

type Found = EventRow & { queue: string; place: string; attempts: number };
type Searched = { count: number } & (Found | { queue: null });

/** What a replica knows of the service's rows in inbox_held. The loops share it. */
export class Backlog {
  /** The number of rows, as the latest search has counted them, with this replica's changes since. */
  rows = 0;
  searchInterval = 0;
  nextSearch = 0;
  nextWarning = 0;
  /**
   * The places of the rows that this replica's loops are working on.
   *
   * Their locks are not enough: a failure ends its session, and with it the row's lock.
   */
  readonly inWork = new Set<bigint>();

  isFull(): boolean {
    return this.rows >= MOST_ROWS;
  }
}

/** The first row of a queue. */
export interface Row {
  queue: string;
  place: bigint;
  attempt: number;
  lock: Turn;
  event: Event;
}

/**
 * Stores events in their aggregates' queues in inbox_held, and hands out the first row of each queue.
 *
 * One loop owns it.
 */
export class Queues {
  readonly #name: string;
  readonly #service: [name: string, stream: string];
  readonly #beginsQueues: boolean;
  readonly #log: Config["log"];
  /** The base of the advisory locks: a row's lock is this XOR its place, in both languages. */
  readonly #locks: bigint;
  readonly #db: Database;
  readonly #access: Access;
  readonly #backlog: Backlog;
  #nextQueue: string | undefined;
  #mustSearch = false;

  constructor({ name, stream, concurrency, log }: Config, db: Database, access: Access, backlog: Backlog) {
    const digest = createHash("sha256").update(`inbox_held ${name} ${stream}`).digest("hex");
    this.#name = name;
    this.#service = [name, stream];
    this.#beginsQueues = concurrency > 1;
    this.#log = log;
    this.#locks = BigInt(`0x${digest.slice(0, 15)}`);
    this.#db = db;
    this.#access = access;
    this.#backlog = backlog;
  }

  /** Builds the SQL condition for handling an event straight from JetStream: that its aggregate has no queue. */
  turnOf(event: Event): Turn {
    if (!this.#access.queues) return ANY_TIME;
    return withoutQueue(...this.#service, queueOf(event));
  }

  async store(event: Event): Promise<void> {
    const queue = queueOf(event);
    await this.#db.bookkeeping(() => this.#db.query(STORE, this.#name, queue, ...toRow(event)));
    this.#backlog.rows++;
    this.#nextQueue = queue;
  }

  /**
   * Finds a queue's first row that no loop is working on, reserves it within this replica, and returns it, if any.
   *
   * The caller must release it.
   */
  async take(): Promise<Row | undefined> {
    for (let row = await this.#find(); row; row = await this.#find()) {
      if (this.#backlog.inWork.has(row.place)) continue;
      this.#backlog.inWork.add(row.place);
      return row;
    }
    return undefined;
  }

  /** Removes a row's reservation in memory, so that the replica's loops can take it again. */
  release(row: Row): void {
    this.#backlog.inWork.delete(row.place);
  }

  async delete(row: Row): Promise<void> {
    const hasMore = await this.#db.row(DELETE, ...this.#service, row.queue, row.place, row.event.id);
    this.#backlog.rows--;
    this.#nextQueue = hasMore ? row.queue : undefined;
  }

  /**
   * Keeps a failed row locked for a pause, counts its failure, and leaves it first in its queue.
   *
   * The lock keeps other loops from the row. The pause also occupies this loop, which bounds the failing events.
   */
  async putBack(row: Row, pause: number): Promise<void> {
    await this.#db.bookkeeping(async () => {
      await this.#db.query(row.lock.text);
      await sleep(pause);
      await this.#db.query(COUNT_FAILURE, ...this.#service, row.queue, row.place, row.event.id, row.attempt);
    });
    this.searchNext();
  }

  /**
   * Makes this loop try a row's queue again at its next step.
   *
   * The row's lock was not free, but another loop may only have looked at it.
   */
  lookAgain(row: Row): void {
    this.#nextQueue = row.queue;
  }

  /** Sets a flag so that this loop searches all queues, and fetches from JetStream only once no row is free. */
  searchNext(): void {
    this.#mustSearch = true;
  }

  /**
   * Searches and counts the queues once, if this replica uses them, but takes no row.
   *
   * The search writes nothing.
   */
  async rehearse(): Promise<void> {
    if (this.#mayHaveRows()) await this.#search();
  }

  /** Warns that inbox_held is too full to fetch events, and names its largest queue, at most every five minutes. */
  async warnOfFullTable(): Promise<void> {
    if (performance.now() < this.#backlog.nextWarning) return;
    this.#backlog.nextWarning = performance.now() + WARN_EVERY;
    const largest = await this.#db.row<{ queue: string; count: string }>(LARGEST, ...this.#service);
    if (!largest) return;
    this.#log.warn(
      "inbox_held is full, so no new event is fetched; " +
        `the largest queue has aggregate_id=${JSON.stringify(largest.queue)} rows=${largest.count}`,
    );
  }

  #mayHaveRows(): boolean {
    return this.#beginsQueues || Boolean(this.#access.queues);
  }

  /**
   * Reads a free first row from inbox_held: of this loop's last queue, or else of any queue if a search is due.
   *
   * A search of all queues reads each dead row, so it is rare.
   */
  async #find(): Promise<Row | undefined> {
    const queue = this.#nextQueue;
    this.#nextQueue = undefined;
    if (queue !== undefined) {
      const found = await this.#db.row<Found>(TAKE_FIRST, ...this.#service, queue, this.#locks);
      if (found) return this.#rowOf(found);
    }
    const isDue = this.#mustSearch || performance.now() >= this.#backlog.nextSearch;
    return isDue && this.#mayHaveRows() ? this.#search() : undefined;
  }

  /** Searches all queues for a free first row and returns it, counts their rows, and schedules the next search. */
  async #search(): Promise<Row | undefined> {
    const began = performance.now();
    this.#backlog.nextSearch = began + searchInterval(0); // so the other loops do not search meanwhile
    const inWork = `{${[...this.#backlog.inWork]}}`;
    const [found] = (await this.#db.query<Searched>(SEARCH, ...this.#service, this.#locks, inWork)).rows;
    const now = performance.now();
    this.#backlog.searchInterval = searchInterval(now - began);
    this.#backlog.nextSearch = now + this.#backlog.searchInterval;
    this.#backlog.rows = found.count;
    const row = found.queue === null ? undefined : this.#rowOf(found);
    this.#mustSearch = row !== undefined; // a replica that has died leaves several
    return row;
  }

  #rowOf(found: Found): Row {
    const place = BigInt(found.place);
    const lock = withRowLock(this.#locks ^ place);
    return { queue: found.queue, place, attempt: found.attempts + 1, lock, event: fromRow(found) };
  }
}

function queueOf(event: Event): string {
  const characters = [...storable(aggregateOf(event) || event.id)];
  return characters.slice(0, KEY_LENGTH).join("");
}

/**
 * Computes the milliseconds until the next search of the queues, from the duration of the last one.
 *
 * A slow search, as under an old snapshot, is repeated less often.
 */
function searchInterval(duration: number): number {
  return Math.min(500 + 50 * duration, 30_000);
}
