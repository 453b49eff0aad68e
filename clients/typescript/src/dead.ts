// The dead letters in inbox_dead, and the requests of `relay inbox retry` and `redeliver`.

import type { Config } from "./config.js";
import type { Database } from "./database.js";
import { COLUMNS, type Event, type EventRow, fromRow, SELECTED, storable, toRow } from "./event.js";
import { asRegex } from "./subjects.js";

const STORE = `INSERT INTO inbox_dead (consumer, ${COLUMNS}, reason, attempts)
  VALUES ($1, $2, $3, $4, $5, $6::jsonb, $7, $8, $9)`;
// A request for a retry is a negative number of attempts.
// Several calls of serve can share a name, each with its own stream. So a dead letter of another stream is retried
// here only if this call has a handler for its subject.
const FIND_REQUEST = `SELECT event_id AS id FROM inbox_dead
  WHERE consumer = $1 AND attempts < 0 AND (stream = $2 OR subject ~ $3) ORDER BY stream_sequence LIMIT 1`;
const REQUEST = "WHERE consumer = $1 AND event_id = $2 AND attempts < 0";
const RESTORE_CLAIM = `INSERT INTO processed_events (consumer, event_id) VALUES ($1, $2)
  ON CONFLICT (consumer, event_id) DO NOTHING`;
const TAKE_REQUEST = `DELETE FROM inbox_dead ${REQUEST} RETURNING ${SELECTED}`;
const END_REQUEST = `UPDATE inbox_dead SET attempts = -attempts, failed_at = now(), reason = $3 ${REQUEST}`;

/** Stores a service's dead letters, and finds, takes and ends the requests to retry them. One loop owns it. */
export class DeadLetters {
  readonly #name: string;
  readonly #stream: string;
  readonly #handled: string;
  readonly #db: Database;

  constructor(config: Config, db: Database) {
    this.#name = config.name;
    this.#stream = config.stream;
    this.#handled = Object.keys(config.handlers).map(asRegex).join("|");
    this.#db = db;
  }

  async store(event: Event, reason: string, attempts: number): Promise<void> {
    await this.#db.query(STORE, this.#name, ...toRow(event), storable(reason), attempts);
  }

  /** Returns the id of the oldest dead letter for which a retry is requested, if there is one. */
  async findRequest(): Promise<string | undefined> {
    const row = await this.#db.row<{ id: string }>(FIND_REQUEST, this.#name, this.#stream, this.#handled);
    return row?.id;
  }

  /**
   * Deletes a dead letter whose retry is requested, in the open transaction, and returns its event.
   *
   * It returns nothing if another replica has served the request.
   */
  async takeRequest(id: string): Promise<Event | undefined> {
    await this.#db.query(RESTORE_CLAIM, this.#name, id); // a replay or a prune may have deleted it
    const row = await this.#db.row<EventRow>(TAKE_REQUEST, this.#name, id);
    return row && fromRow(row);
  }

  /** Turns a request whose retry has failed back into a plain dead letter, with the new reason. */
  async endRequest(id: string, reason: string): Promise<void> {
    await this.#db.bookkeeping(() => this.#db.query(END_REQUEST, this.#name, id, storable(reason)));
  }
}
