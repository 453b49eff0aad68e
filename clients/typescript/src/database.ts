// The service's one connection to PostgreSQL, and its transactions.

import pg from "pg";
import type { Config } from "./config.js";
import { AttemptError, describe } from "./errors.js";

/** By which PostgreSQL's timeouts exceed the handler's. */
const GRACE = 5000;
/** For the package's own statements. pg can tell a vanished host from a slow statement only by time. */
const PATIENCE = 12_000;

// The timeouts release the claim of a frozen replica, and the commit must be on disk before the ack.
// A cursor WITH HOLD is evaluated at the commit, so this one makes each commit fail until it is closed.
// Closing it fails in any other transaction, and in a failed one.
const begin = (limit: number): string => `BEGIN;
  SET LOCAL idle_in_transaction_session_timeout = ${limit}; SET LOCAL statement_timeout = ${limit};
  SELECT set_config('synchronous_commit', 'local', true) WHERE current_setting('synchronous_commit') = 'off';
  DECLARE inbox_guard CURSOR WITH HOLD FOR SELECT current_setting('a handler must not commit its transaction')`;
const COMMIT = "CLOSE inbox_guard; COMMIT";

/** Connects when it is needed. One task owns it. */
export class Database {
  readonly #urls: string[];
  readonly #begin: string;
  #client: pg.Client | undefined;

  constructor(config: Config) {
    this.#urls = config.databaseUrl.trim().split(/\s+/).flatMap(urlForEachHost);
    this.#begin = begin(Math.ceil(config.timeout + GRACE));
  }

  async connect(): Promise<pg.Client> {
    this.#client ??= await connectToPrimary(this.#urls);
    return this.#client;
  }

  close(): void {
    if (this.#client) hangUp(this.#client);
    this.#client = undefined;
  }

  async query<Row extends pg.QueryResultRow>(text: string, ...values: unknown[]): Promise<pg.QueryResult<Row>> {
    return ask(await this.connect(), text, values);
  }

  /** Commits to disk, or throws. A commit that PostgreSQL refuses, as for a deferred constraint, is an AttemptError. */
  async transaction<T>(work: (client: pg.Client) => Promise<T>): Promise<T> {
    const client = await this.connect();
    try {
      await ask(client, this.#begin);
      const result = await work(client);
      await commit(client);
      return result;
    } catch (err) {
      this.close(); // unlike a ROLLBACK, this waits for no statement that the handler has left running
      throw err;
    }
  }
}

/** Tests the connection, because an error's SQLSTATE does not always show that it is broken. */
export async function isAlive(client: pg.Client): Promise<boolean> {
  try {
    await ask(client, ""); // a failed transaction accepts it, too
    return true;
  } catch {
    return false;
  }
}

function ask(client: pg.Client, text: string, values: unknown[] = []): Promise<pg.QueryResult> {
  const query = { text, values, query_timeout: PATIENCE };
  return client.query(query);
}

async function commit(client: pg.Client): Promise<void> {
  try {
    await ask(client, COMMIT);
  } catch (cause) {
    const refused = cause instanceof pg.DatabaseError && (await isAlive(client));
    throw refused ? new AttemptError(`the commit has failed: ${describe(cause)}`, { cause }) : cause;
  }
}

/** pg takes only one host in a URL. An @ in the path is the rest of a password, which the log must not show. */
function urlForEachHost(url: string): string[] {
  const parts = /^(postgres(?:ql)?:\/\/(?:[^/?#]*@)?)([^/?#@]*)((?:\/[^?#@]*)?(?:\?.*)?)$/.exec(url);
  const hosts = parts?.[2].split(",") ?? [];
  if (!parts || !hosts.every((host) => URL.canParse(`postgres://${host}`))) {
    throw new TypeError("databaseUrl: want postgres://USER:PASSWORD@HOST/DATABASE, with a percent-encoded password");
  }
  return hosts.map((host) => parts[1] + host + parts[3]);
}

async function connectToPrimary(urls: string[]): Promise<pg.Client> {
  const failures: string[] = [];
  for (const connectionString of urls) {
    const client = new pg.Client({ connectionString, connectionTimeoutMillis: 3000 });
    client.on("error", () => {}); // it would end the program; the next query fails instead
    try {
      await client.connect();
      const { rows } = await ask(client, "SHOW transaction_read_only");
      if (rows[0].transaction_read_only === "off") return client;
      failures.push(`${client.host}:${client.port} is read-only`);
    } catch (err) {
      failures.push(`${client.host}:${client.port}: ${describe(err)}`);
    }
    hangUp(client);
  }
  throw new Error(`no host of the database accepts writes: ${failures.join("; ")}`);
}

function hangUp(client: pg.Client): void {
  void client.end();
  setTimeout(() => client.connection.stream.destroy(), 1000).unref(); // a vanished host does not acknowledge the end
}
