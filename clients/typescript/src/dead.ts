// The dead letters in inbox_dead, and the requests of `relay inbox retry` and `redeliver`.

import type { Access } from "./access.js";
import type { Config } from "./config.js";
import type { Database } from "./database.js";
import { COLUMNS, type Event, type EventRow, fromRow, SELECTED, storable, toRow } from "./event.js";
import { withShortWaits } from "./locks.js";
import { patternOf } from "./partitions.js";
import { asRegex } from "./subjects.js";

const STORE = `INSERT INTO inbox_dead (consumer, ${COLUMNS}, reason, attempts)
  VALUES ($1, $2, $3, $4, $5, $6::jsonb, $7, $8, $9)`;
// A request for a retry is a negative number of attempts.
// Several calls of serve can share a name, each with its own stream. So a dead letter of another stream is retried
// here only if this call has a handler for its subject.
const FIND_REQUEST = `SELECT event_id AS id, attempts::int FROM inbox_dead
  WHERE consumer = $1 AND attempts < 0 AND (stream = $2 OR subject ~ $3) ORDER BY stream_sequence LIMIT 1`;
const REQUEST = "WHERE consumer = $1 AND event_id = $2 AND attempts = $3";
const RESTORE_CLAIM = `INSERT INTO processed_events (consumer, event_id) VALUES ($1, $2)
  ON CONFLICT (consumer, event_id) DO NOTHING`;
const TAKE_REQUEST = `DELETE FROM inbox_dead ${REQUEST} RETURNING ${SELECTED}`;
const END_REQUEST = `UPDATE inbox_dead SET attempts = -attempts, failed_at = now(), reason = $4 ${REQUEST}`;

/** One request to retry a dead letter. A later `relay inbox retry` of the same event has other attempts. */
export type Request = { id: string; attempts: number };

/** Returns the id of a request's event, as the log shows it. */
export function labelOfRequest(request: Request): string {
  return `event_id=${JSON.stringify(request.id)}`;
}

/** Stores a service's dead letters, and finds, takes and ends the requests to retry them. One loop owns it. */
export class DeadLetters {
  readonly #name: string;
  readonly #stream: string;
  readonly #handled: string;
  readonly #db: Database;
  readonly #access: Access;

  constructor(config: Config, db: Database, access: Access) {
    this.#name = config.name;
    this.#stream = config.stream;
    this.#handled = Object.keys(config.handlers).map(patternOf).map(asRegex).join("|");
    this.#db = db;
    this.#access = access;
  }

  async store(event: Event, reason: string, attempts: number): Promise<void> {
    await this.#db.query(STORE, this.#name, ...toRow(event), this.#spell(reason), attempts);
  }

  /** Looks up the oldest dead letter in inbox_dead whose retry is requested, and returns that request, if any. */
  findRequest(): Promise<Request | undefined> {
    return this.#db.row<Request>(FIND_REQUEST, this.#name, this.#stream, this.#handled);
  }

  /**
   * Deletes a request's dead letter in the open transaction and returns its event, or returns nothing if another
   * replica has served the request.
   *
   * It throws OutOfTurnError if that replica is still serving it.
   */
  async takeRequest({ id, attempts }: Request): Promise<Event | undefined> {
    const row = await withShortWaits(this.#db, async () => {
      await this.#db.query(RESTORE_CLAIM, this.#name, id); // a replay or a prune can delete it
      return this.#db.row<EventRow>(TAKE_REQUEST, this.#name, id, attempts);
    });
    return row && fromRow(row);
  }

  /**
   * Turns a request whose retry has failed back into a plain dead letter, with the new reason.
   *
   * It throws OutOfTurnError if another replica is serving the request.
   */
  async endRequest({ id, attempts }: Request, reason: string): Promise<void> {
    const update = () => this.#db.query(END_REQUEST, this.#name, id, attempts, this.#spell(reason));
    await this.#db.bookkeeping(() => withShortWaits(this.#db, update));
  }

  /** Converts a failure's reason to text that the database can store, which outside UTF8 is ASCII with escapes. */
  #spell(reason: string): string {
    const text = storable(reason);
    if (this.#access.unicode) return text;
    return text.replace(/[\u0080-\uffff]/g, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`);
  }
}
