// Records an event's id in processed_events, inside the transaction of its effect.

import type pg from "pg";
import type { Access } from "./access.js";
import { ANY_TIME, claimStatement, type Turn } from "./claim_statement.js";
import { type Database, OutOfTurnError } from "./database.js";
import { type Event, isRepaired } from "./event.js";
import { fingerprintOf, substituteOf } from "./fingerprint.js";

const KEY = "WHERE consumer = $1 AND event_id = $2";
const READ_FINGERPRINT = `SELECT encode(fingerprint, 'hex') AS hex FROM processed_events ${KEY}`;
const RENEW = `UPDATE processed_events SET processed_at = now() ${KEY}`;

// A restart can make a claim visible that no synchronous standby has, so a duplicate's commit must wait for the standby,
// too. It does if it has written WAL. The message needs no grant, and is rolled back so that no slot delivers it.
const WRITE_WAL = `DO $$BEGIN PERFORM pg_logical_emit_message(true, '', ''); RAISE insufficient_privilege;
  EXCEPTION WHEN insufficient_privilege THEN END$$`;
// Other replicas with the same duplicate wait for this lock, and not for the standby in commits of their own.
// A hang-up ends a session that waits for a lock, but not one that waits in its commit.
const LOCK_IF_STANDBY = `SELECT pg_advisory_xact_lock(hashtextextended($1, 0))
  WHERE current_setting('synchronous_standby_names') <> ''
  AND EXISTS (SELECT FROM pg_language WHERE lanname = 'plpgsql' AND has_language_privilege(oid, 'USAGE'))`;

type Claimed = { inserted: 1 | null };

/** Records the ids of events in processed_events, and so recognises duplicates. One loop owns it. */
export class Claims {
  readonly #name: string;
  readonly #db: Database;
  readonly #access: Access;

  constructor(name: string, db: Database, access: Access) {
    this.#name = name;
    this.#db = db;
    this.#access = access;
  }

  /**
   * Claims the event's id in a new transaction, runs the work even for a duplicate, and commits, or throws
   * OutOfTurnError if it is not the event's turn.
   *
   * The work gets the recorded id, or nothing for a duplicate.
   */
  async transaction(
    event: Event,
    turn: Turn,
    work: (client: pg.Client, id: string | undefined) => Promise<void>,
  ): Promise<void> {
    const fingerprint = this.#fingerprintOf(event);
    const opening = claimStatement(turn, this.#name, event.id, fingerprint);
    await this.#db.transaction<Claimed>(async (client, row) => {
      if (!row) throw new OutOfTurnError();
      const claimedId = row.inserted ? event.id : await this.#resolveConflict(event, fingerprint);
      await work(client, claimedId);
    }, opening);
  }

  /** Sends the claim of a made-up event, and rolls it back. */
  async rehearse(event: Event, turn: Turn): Promise<void> {
    try {
      await this.transaction(event, turn, () => Promise.reject(new OutOfTurnError()));
    } catch (err) {
      if (!(err instanceof OutOfTurnError)) throw err;
    }
  }

  /**
   * Records an event's id in the open transaction, and returns the recorded id, or nothing for a duplicate.
   *
   * The recorded id is a substitute if a different event has used the event's own id.
   */
  async claim(event: Event): Promise<string | undefined> {
    const fingerprint = this.#fingerprintOf(event);
    const isNew = await this.#insert(event.id, fingerprint);
    return isNew ? event.id : this.#resolveConflict(event, fingerprint);
  }

  /**
   * Decides whether an event with a known id is a duplicate, and claims a substitute id for it if it is not.
   *
   * It returns nothing for a duplicate, and otherwise the substitute id that it has claimed.
   */
  async #resolveConflict(event: Event, fingerprint?: Buffer): Promise<string | undefined> {
    const substitute = fingerprint && substituteOf(event, fingerprint, await this.#storedFingerprint(event));
    // A prune must keep the plain id while the stream has this message, because `relay verify` looks for it.
    if (substitute || isRepaired(event)) await this.#renew(event.id);
    if (substitute) {
      if (await this.#insert(substitute)) return substitute;
      if (isRepaired(event)) await this.#renew(substitute);
    }
    const hasStandby = await this.#db.row(LOCK_IF_STANDBY, `relay inbox ${this.#name} ${event.id}`);
    if (hasStandby) await this.#db.query(WRITE_WAL);
    return undefined;
  }

  /** Inserts an id into processed_events unless it is there, and tells whether it was new. */
  async #insert(id: string, fingerprint?: Buffer): Promise<boolean> {
    const row = await this.#db.row<Claimed>(claimStatement(ANY_TIME, this.#name, id, fingerprint));
    return Boolean(row?.inserted);
  }

  /** Moves a recorded id's processed_at to now, so that the id outlives the new message in the stream. */
  async #renew(id: string): Promise<void> {
    if (this.#access.renewals) await this.#db.query(RENEW, this.#name, id);
  }

  #fingerprintOf(event: Event): Buffer | undefined {
    return this.#access.fingerprints ? fingerprintOf(event) : undefined;
  }

  async #storedFingerprint(event: Event): Promise<Buffer> {
    const row = await this.#db.row<{ hex: string | null }>(READ_FINGERPRINT, this.#name, event.id);
    return Buffer.from(row?.hex ?? "", "hex");
  }
}
