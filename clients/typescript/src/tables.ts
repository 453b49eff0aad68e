// Creates the inbox's tables, and judges those that exist.

import { randomBytes } from "node:crypto";
import { readFile } from "node:fs/promises";
import pg from "pg";
import type { Database } from "./database.js";
import { SetupError } from "./errors.js";

const MISSING = `SELECT string_agg(name, ', ') AS missing
  FROM unnest('{processed_events,inbox_dead,inbox_horizons}'::text[]) name WHERE to_regclass(name) IS NULL`;
// In an earlier schema of the search_path, a new and empty processed_events would hide the one that has the ids.
const USE_ITS_SCHEMA = `SELECT set_config('search_path', relnamespace::regnamespace::text, true) FROM pg_class
  WHERE oid = to_regclass('processed_events')`;
const INSERT = "INSERT INTO processed_events (consumer, event_id) VALUES ($1, $2) ON CONFLICT";
const HELP = "https://github.com/relay/relay/blob/main/docs/reference/inbox.md#a-table-of-your-own";
const NO_SUCH_KEY = "42P10";

/** After an error the caller closes the connection, so a table that is refused stays as it was. */
export async function prepareTables(db: Database, name: string): Promise<void> {
  await db.query("BEGIN");
  await createMissing(db);
  await db.query("SAVEPOINT probe");
  const fault = await faultOfClaims(db, name);
  if (fault) throw new SetupError(`the table processed_events ${fault}; see ${HELP}`);
  await db.query("ROLLBACK TO probe; COMMIT");
}

async function createMissing(db: Database): Promise<void> {
  const [{ missing }] = (await db.query<{ missing: string | null }>(MISSING)).rows;
  if (!missing) return;
  try {
    await db.query(USE_ITS_SCHEMA);
    const client = await db.connect(); // without a time limit, because an existing table may get an index
    await client.query(await readFile(new URL("../inbox.sql", import.meta.url), "utf8"));
  } catch (err) {
    if (!isLasting(err)) throw err;
    throw new SetupError(
      `missing tables: ${missing}; check the search_path, or run \`relay outbox ddl --inbox\` as a migration, ` +
        `because this role cannot create them: ${err.message}`,
    );
  }
}

/** Tries the key. Claiming one id twice would not do: now() stands still, so a key with processed_at would pass. */
async function faultOfClaims(db: Database, name: string): Promise<string | undefined> {
  const probe = `probe ${randomBytes(6).toString("hex")}`;
  try {
    await db.query(`${INSERT} (consumer, event_id) DO NOTHING`, name, probe);
    const otherService = await db.query(`${INSERT} DO NOTHING`, probe, probe);
    return otherService.rowCount === 1 ? undefined : "has a key without consumer, so it would skip events";
  } catch (err) {
    if (!isLasting(err)) throw err;
    return err.code === NO_SUCH_KEY ? "has no unique key on (consumer, event_id)" : `refuses a claim: ${err.message}`;
  }
}

/** These classes of SQLSTATE are about a table, its schema or a privilege, and so do not pass like an outage. */
function isLasting(err: unknown): err is pg.DatabaseError {
  return err instanceof pg.DatabaseError && /^(0A|22|23|3F|42|55000|P0)/.test(err.code ?? "");
}
