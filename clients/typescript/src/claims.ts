// Records an event's id in processed_events, inside the transaction of its effect.

import type { Access } from "./access.js";
import type { Database } from "./database.js";
import { type Event, isRepaired } from "./event.js";
import { collide, fingerprintOf, qualifiedId } from "./fingerprint.js";

const KEY = "WHERE consumer = $1 AND event_id = $2";
// With the key as its target, a claim fails if that key is dropped, or if another key would hide the event.
// A dead letter whose claim was deleted, as for a replay, goes too, because its retry would repeat the effect.
const claimOf = (row: string): string => `WITH
  claimed AS (INSERT INTO processed_events ${row} ON CONFLICT (consumer, event_id) DO NOTHING RETURNING 1),
  revived AS (DELETE FROM inbox_dead ${KEY} AND EXISTS (TABLE claimed)) TABLE claimed`;
const PLAIN_CLAIM = claimOf("(consumer, event_id) VALUES ($1::text, $2::text)");
const FINGERPRINTED_CLAIM = claimOf("(consumer, event_id, fingerprint) VALUES ($1::text, $2::text, $3)");
const READ_FINGERPRINT = `SELECT encode(fingerprint, 'hex') AS hex FROM processed_events ${KEY}`;
const RENEW = `UPDATE processed_events SET processed_at = now() ${KEY}`;

// A restart can make a claim visible that no synchronous standby has, so a duplicate's commit must wait for the standby,
// too. It does if it has written WAL. The message needs no grant, and is rolled back so that no slot delivers it.
const WRITE_WAL = `DO $$BEGIN PERFORM pg_logical_emit_message(true, '', ''); RAISE insufficient_privilege;
  EXCEPTION WHEN insufficient_privilege THEN END$$`;
// Other replicas wait for this lock, where a hang-up ends their sessions, and not in their own commits.
const LOCK_IF_STANDBY = `SELECT pg_advisory_xact_lock(hashtextextended($1, 0))
  WHERE current_setting('synchronous_standby_names') <> ''
  AND EXISTS (SELECT FROM pg_language WHERE lanname = 'plpgsql' AND has_language_privilege(oid, 'USAGE'))`;

/** One loop owns it. */
export class Claims {
  readonly #name: string;
  readonly #db: Database;
  readonly #access: Access;

  constructor(name: string, db: Database, access: Access) {
    this.#name = name;
    this.#db = db;
    this.#access = access;
  }

  /** Returns the recorded id, or nothing for a duplicate. It is not the event's own if another source has used that. */
  async claim(event: Event): Promise<string | undefined> {
    const fingerprint = this.#access.fingerprints ? fingerprintOf(event) : undefined;
    if (await this.#insert(event, event.id, fingerprint)) return event.id;
    if (fingerprint && collide(fingerprint, await this.#storedFingerprint(event))) {
      const substitute = qualifiedId(event);
      if (await this.#insert(event, substitute)) return substitute;
    }
    const hasStandby = await this.#db.row(LOCK_IF_STANDBY, `relay inbox ${this.#name} ${event.id}`);
    if (hasStandby) await this.#db.query(WRITE_WAL);
    return undefined;
  }

  async #insert(event: Event, id: string, fingerprint?: Buffer): Promise<boolean> {
    const claimed = fingerprint
      ? await this.#db.row(FINGERPRINTED_CLAIM, this.#name, id, fingerprint)
      : await this.#db.row(PLAIN_CLAIM, this.#name, id);
    if (claimed) return true;
    // The id must outlive a repair's copy, too.
    if (isRepaired(event) && this.#access.renewals) await this.#db.query(RENEW, this.#name, id);
    return false;
  }

  async #storedFingerprint(event: Event): Promise<Buffer> {
    const row = await this.#db.row<{ hex: string | null }>(READ_FINGERPRINT, this.#name, event.id);
    return Buffer.from(row?.hex ?? "", "hex");
  }
}
