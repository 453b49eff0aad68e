// Waits for a row that another replica has locked while its handler runs.
//
// That can take longer than the deadline of the package's own statements, at which PostgreSQL counts as silent. So each
// wait is short, and is repeated.

import pg from "pg";
import type { Config } from "./config.js";
import { type Database, OutOfTurnError } from "./database.js";

// Three seconds are less than any statement_timeout of the package.
const SHORTEN_WAITS = "SELECT current_setting('lock_timeout') AS former, set_config('lock_timeout', '3s', true)";
const RESTORE_WAITS = "SELECT set_config('lock_timeout', $1, true)";
const WAITS_BEFORE_WARNING = 7; // about the time after which the other replica calls its handler slow
const LOCK_NOT_AVAILABLE = "55P03";

/**
 * Runs the work with a lock_timeout of three seconds, and throws OutOfTurnError if a statement exceeds it.
 *
 * It needs an open transaction.
 */
export async function withShortWaits<T>(db: Database, work: () => Promise<T>): Promise<T> {
  const [{ former }] = (await db.query(SHORTEN_WAITS)).rows;
  const result = await work().catch((err: unknown) => {
    throw err instanceof pg.DatabaseError && err.code === LOCK_NOT_AVAILABLE ? new OutOfTurnError() : err;
  });
  await db.query(RESTORE_WAITS, former);
  return result;
}

/**
 * Calls a transaction again for as long as it throws OutOfTurnError, and returns true once it has succeeded, or false
 * if a stop comes first.
 */
export async function outwaitLocks(transaction: () => Promise<void>, config: Config, label: string): Promise<boolean> {
  for (let waits = 1; ; waits++) {
    try {
      await transaction();
      return true;
    } catch (err) {
      if (!(err instanceof OutOfTurnError)) throw err;
    }
    if (config.signal.aborted) return false;
    if (waits === WAITS_BEFORE_WARNING) {
      config.log.warn(`an event waits for another session's lock, as while another replica handles it: ${label}`);
    }
  }
}
