// The whole statement that claims an event: claimStatement, with one of the three turns below in its first line.

import { literalOf } from "./adapters.js";

// inbox_held is usually empty, so its statistics do not make the planner prefer the index that has the aggregate.
// With enable_sort off, an unavoidable sort, as in a row policy, can cost enough to trigger JIT for each statement.
export const BY_KEY = "SET LOCAL enable_sort = off; SET LOCAL jit = off";

/**
 * A SELECT that returns one row if it is an event's turn, and otherwise none.
 *
 * Without that row nothing is inserted, so the loop does not wait for another loop's claim.
 */
export interface Turn {
  text: string;
  /** The statements that must precede the SELECT. */
  settings?: string[];
}

/**
 * Builds the SQL, with quoted values, that claims an id in its turn and then deletes its old dead letter.
 *
 * The result is 1 for a new id, NULL for a known one, and no row if it is not the event's turn.
 */
export function claimStatement(turn: Turn, name: string, id: string, fingerprint?: Buffer): string {
  const consumer = literalOf(name);
  const eventId = literalOf(id);
  const fingerprintColumn = fingerprint ? ", fingerprint" : "";
  const fingerprintValue = fingerprint ? `, decode('${fingerprint.toString("hex")}', 'hex')` : "";
  // With the key as its target, a claim fails if that key is dropped, or if another key would hide the event.
  // A dead letter whose claim was deleted, as for a replay, goes too, because its retry would repeat the effect.
  const claim = `WITH turn AS (${turn.text}),
    claimed AS (
      INSERT INTO processed_events (consumer, event_id${fingerprintColumn})
      SELECT ${consumer}::text, ${eventId}::text${fingerprintValue} FROM turn
      ON CONFLICT (consumer, event_id) DO NOTHING RETURNING 1),
    revived AS (
      DELETE FROM inbox_dead WHERE consumer = ${consumer} AND event_id = ${eventId} AND EXISTS (TABLE claimed))
    SELECT (TABLE claimed) AS inserted FROM turn`;
  return [...(turn.settings ?? []), claim].join("; ");
}

export const ANY_TIME: Turn = { text: "SELECT" };

/** Builds the Turn, a SELECT that gates a claim, which tries to take the advisory lock of a queued row. */
export function withRowLock(lock: bigint): Turn {
  return { text: `SELECT WHERE pg_try_advisory_xact_lock(${lock})` };
}

/** Builds the Turn, a SELECT that gates a claim, which finds a row only if the given aggregate has no queue. */
export function withoutQueue(name: string, stream: string, queue: string): Turn {
  // This runs after BY_KEY and in the handler's transaction, so it resets both settings, with NULL. Its WITH only locks
  // processed_events first, as a migration of the inbox's tables does, with which it could otherwise deadlock.
  const text = `WITH locked AS (SELECT FROM processed_events)
    SELECT set_config('enable_sort', NULL, true), set_config('jit', NULL, true)
    WHERE (SELECT place FROM inbox_held
      WHERE consumer = ${literalOf(name)} AND stream = ${literalOf(stream)} AND aggregate_id = ${literalOf(queue)}
      ORDER BY place LIMIT 1) IS NULL`;
  return { text, settings: [BY_KEY] };
}
