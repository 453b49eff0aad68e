// Creates the inbox's tables, and judges those that exist.

import { randomBytes } from "node:crypto";
import pg from "pg";
import type { Config } from "./config.js";
import type { Database } from "./database.js";
import { DDL } from "./ddl.js";
import { SetupError } from "./errors.js";

const MISSING = `SELECT string_agg(name, ', ') AS missing
  FROM unnest('{processed_events,inbox_dead,inbox_horizons}'::text[]) name WHERE to_regclass(name) IS NULL`;
// In an earlier schema of the search_path, a new and empty processed_events would hide the one that has the ids.
const USE_ITS_SCHEMA = `SELECT set_config('search_path', relnamespace::regnamespace::text, true) FROM pg_class
  WHERE oid = to_regclass('processed_events')`;
const INSERT = "INSERT INTO processed_events (consumer, event_id) VALUES ($1, $2) ON CONFLICT";
const DROPPED = "https://github.com/relay/relay/blob/main/docs/runbook.md#the-inboxs-tables-were-dropped";
const GRANTS = "https://github.com/relay/relay/blob/main/docs/production.md#6-prepare-the-consumers";
const HELP = "https://github.com/relay/relay/blob/main/docs/reference/inbox.md#a-table-of-your-own";
const NO_SUCH_KEY = "42P10";
const NO_PRIVILEGE = "42501";
const NO_SCHEMA = "3F000";

/**
 * Creates the inbox's missing tables, and throws a SetupError if processed_events cannot hold the claims.
 *
 * The caller must find out hasAcks first. Later, the acks could be those of a replica that has just created the tables.
 */
export async function prepareTables(db: Database, { name, log }: Config, hasAcks: boolean): Promise<void> {
  const [{ missing }] = (await db.query<{ missing: string | null }>(MISSING)).rows;
  const isNew = missing?.includes("processed_events") ?? false;
  const createAndJudge = async (): Promise<void> => {
    if (missing) {
      log.info("creating the inbox's tables");
      await create(db, missing, isNew);
    }
    await db.query("SAVEPOINT probe");
    const fault = await faultOfClaims(db, name);
    if (fault) throw new SetupError(`the table processed_events ${fault}; see ${HELP}`);
    await db.query("ROLLBACK TO probe");
    if (isNew && hasAcks) {
      log.error(
        "the service has created processed_events although the JetStream consumer has acks, so this is another " +
          "database, or a migration tool has dropped the inbox: " +
          `if the effects still exist, restore the tables, and neither redeliver nor recreate the consumer; see ${DROPPED}`,
      );
    }
  };
  // A table that is refused stays as it was. After the probe, a needless commit would wait for a synchronous standby.
  await db.bookkeeping(createAndJudge, { commit: missing !== null });
}

async function create(db: Database, missing: string, isNew: boolean): Promise<void> {
  try {
    await db.query(USE_ITS_SCHEMA);
    if (isNew) await db.query(DDL);
    else await db.queryWithoutDeadline(DDL); // a large table may get an index
  } catch (err) {
    if (!isLasting(err)) throw err;
    throw new SetupError(`missing tables: ${missing}; ${whyNotCreated(err)}`);
  }
}

/** Says why PostgreSQL has refused to create the tables, and what to do about it. */
function whyNotCreated({ code, message }: pg.DatabaseError): string {
  if (code === NO_SCHEMA) return `the search_path has no schema that exists and that this role may use: ${message}`;
  if (code === NO_PRIVILEGE) {
    return (
      `this role cannot create them: ${message}; check the search_path, ` +
      `or run \`relay outbox ddl --inbox\` as a migration, and give this role the grants of ${GRANTS}`
    );
  }
  return `PostgreSQL refuses to create them: ${message}; see ${HELP}`;
}

/**
 * Says what is wrong with processed_events, if anything, by inserting two trial claims.
 *
 * It throws a SetupError if the role lacks a privilege, which is no fault of the table.
 * Claiming one id twice would not test the key: now() stands still, so a key with processed_at would pass.
 */
async function faultOfClaims(db: Database, name: string): Promise<string | undefined> {
  const probe = `probe ${randomBytes(6).toString("hex")}`;
  try {
    await db.query(`${INSERT} (consumer, event_id) DO NOTHING`, name, probe);
    const otherService = await db.query(`${INSERT} DO NOTHING`, probe, probe);
    return otherService.rowCount === 1 ? undefined : "has a key without consumer, so it would skip events";
  } catch (err) {
    if (!isLasting(err)) throw err;
    if (err.code === NO_PRIVILEGE) {
      throw new SetupError(`this role may not claim an event: ${err.message}; for its grants, see ${GRANTS}`);
    }
    return err.code === NO_SUCH_KEY ? "has no unique key on (consumer, event_id)" : `refuses a claim: ${err.message}`;
  }
}

/**
 * Tells whether PostgreSQL's error is about a table, its schema or a privilege, and so will not pass like an outage.
 */
function isLasting(err: unknown): err is pg.DatabaseError {
  return err instanceof pg.DatabaseError && /^(0A|22|23|3F|42|55000|P0)/.test(err.code ?? "");
}
