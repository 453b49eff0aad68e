// What the tables and the role allow beyond claims and dead letters. A service works without any of it.

import type { Database } from "./database.js";

// Queues need UTF8. In another encoding, inbox_held could refuse the aggregate or the headers of an event.
const READ = `SELECT
  (SELECT has_column_privilege(attrelid, attnum, 'SELECT') AND has_column_privilege(attrelid, attnum, 'INSERT')
    FROM pg_attribute WHERE attrelid = to_regclass('processed_events') AND attname = 'fingerprint'
      AND atttypid = 'bytea'::regtype) AS fingerprints,
  (SELECT has_column_privilege(attrelid, attnum, 'UPDATE') FROM pg_attribute
    WHERE attrelid = to_regclass('processed_events') AND attname = 'processed_at') AS renewals,
  has_table_privilege(to_regclass('inbox_discarded'), 'INSERT') AS discards,
  (SELECT bool_and(has_table_privilege(to_regclass('inbox_held'), privilege)) AND getdatabaseencoding() = 'UTF8'
    FROM unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) privilege) AS queues,
  (SELECT has_table_privilege(attrelid, 'SELECT') FROM pg_attribute
    WHERE attrelid = to_regclass('inbox_consumers') AND attname = 'history') AS start,
  getdatabaseencoding() = 'UTF8' AS unicode`;

/**
 * The optional features that the tables and the role's privileges allow.
 *
 * A field is null if its table or column is missing, and false if the role lacks a privilege.
 */
export class Access {
  fingerprints: boolean | null = null;
  renewals: boolean | null = null;
  discards: boolean | null = null;
  queues: boolean | null = null;
  start: boolean | null = null;
  /** Whether the database can store any character. */
  unicode = false;

  async read(db: Database): Promise<void> {
    Object.assign(this, await db.row(READ));
  }
}
