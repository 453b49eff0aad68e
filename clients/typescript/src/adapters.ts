// Converts the values of the package's own statements, whatever parsers and defaults the application has given pg.
//
// Handlers depend on those, so the connection keeps them.

import pg from "pg";

const BOOL = 16;
const INT4 = 23;
/** The longest delay of a timer. With 0, pg would fall back to the application's default. */
const NO_TIMEOUT = 2 ** 31 - 1;

/**
 * Picks the parser for a type's OID: boolean, 32-bit integer, or else text.
 *
 * The statements select all others as text.
 */
function parserOf(oid: number): (text: string) => unknown {
  if (oid === BOOL) return (text) => text === "t";
  return oid === INT4 ? Number : String;
}

const types = { getTypeParser: parserOf } as pg.CustomTypesConfig;

/** Runs SQL with the package's parsers and without pg's timeout, and returns a result for each statement. */
export function execute(client: pg.Client, text: string, values: unknown[] = []): Promise<pg.QueryResult> {
  // No option of a query overrides the client's binary results. pg reads this field before query returns.
  const format = client as { binary?: boolean };
  const { binary } = format;
  format.binary = false;
  try {
    const statement = { text, values, types, query_timeout: NO_TIMEOUT };
    return client.query(statement);
  } finally {
    format.binary = binary;
  }
}

/**
 * Quotes the values into the text, because PostgreSQL binds them only for a single statement.
 *
 * A text without values stays as it is, because it may be an earlier result, whose values can contain $1.
 */
export function withValues(text: string, values: unknown[]): string {
  if (values.length === 0) return text;
  return text.replace(/\$(\d+)/g, (_, n) => literalOf(values[n - 1]));
}

/** Returns a value as a literal of SQL. */
export function literalOf(value: unknown): string {
  return value === null ? "NULL" : pg.escapeLiteral(String(value));
}
