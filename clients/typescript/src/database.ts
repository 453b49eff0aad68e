// A loop's connection to PostgreSQL, its transactions, and the deadline of the package's own statements.

import { randomBytes } from "node:crypto";
import pg from "pg";
import { execute, withValues } from "./adapters.js";
import { AttemptError, describe } from "./errors.js";
import { hangUp, type Login } from "./login.js";
import { within } from "./tasks.js";

/** The time that the package's own statements may take. pg can tell a silent server from a slow one only by time. */
const DEADLINE = 12_000;
/** The time by which PostgreSQL's timeouts exceed those of the client. */
const GRACE = 5000;
const IDLE = 5000;

// The commit must be on disk before the ack.
const DURABLE = `SELECT set_config('synchronous_commit', 'local', true)
  WHERE current_setting('synchronous_commit') = 'off'`;
// A cursor WITH HOLD is evaluated at the commit, so this one makes each commit fail until it is closed.
// Closing it fails in any other transaction, and in a failed one.
const GUARD = `DECLARE inbox_guard CURSOR WITH HOLD
  FOR SELECT current_setting('a handler must not commit its transaction')`;
// If the role's default isolation level were stricter, the loops could fail each other's statements.
const READ_COMMITTED = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED";
/** The SQLSTATEs of an invalid value and of an unknown name. */
const REFUSED_SETTING = ["22023", "42704"];

/**
 * The error of a statement whose event must wait, behind its aggregate's queue or for a row that another loop has.
 *
 * No handler has run, so the transaction is rolled back and its connection kept.
 */
export class OutOfTurnError extends Error {}

/** A loop's connection to PostgreSQL, which is opened when it is needed. One loop owns it. */
export class Database {
  readonly #login: Login;
  readonly #timeout: number;
  // A commit that waits for a synchronous standby outlives a hang-up. It holds this lock, and the next connection
  // waits for the lock, so a loop leaves at most one session behind.
  readonly #lockCommits = `SELECT pg_advisory_xact_lock(${randomBytes(8).readBigInt64BE()})`;
  #client: pg.Client | undefined;
  #canWatchClient = false;
  #hasEnded = false;
  #usedAt = 0;

  constructor(login: Login, timeout: number) {
    this.#login = login;
    this.#timeout = timeout;
  }

  isIdle(): boolean {
    return performance.now() - this.#usedAt > IDLE;
  }

  async connect(): Promise<pg.Client> {
    if (this.#client) return this.#client;
    const client = await this.#login.connect();
    if (this.#hasEnded) {
      hangUp(client);
      throw new Error("serve has stopped");
    }
    this.#client = client;
    this.#canWatchClient = await canWatchClient(client);
    await this.query(this.#lockCommits);
    return client;
  }

  close(): void {
    if (this.#client) hangUp(this.#client);
    this.#client = undefined;
  }

  /** Closes the connection, and refuses any later one. A stop can abandon a start that is still logging in. */
  end(): void {
    this.#hasEnded = true;
    this.close();
  }

  /**
   * Runs the work in a transaction for a handler, and commits it.
   *
   * A commit that PostgreSQL refuses, as for a deferred constraint, is an AttemptError.
   *
   * The opening query is sent with BEGIN, so it costs no round trip. The work gets its first row, if there is one. The
   * caller quotes its values, and they can appear in the server's log.
   */
  async transaction<Row>(work: (client: pg.Client, row?: Row) => Promise<void>, opening = "SELECT"): Promise<void> {
    const client = await this.connect();
    try {
      const { rows } = await send(client, `BEGIN; ${this.#limits(this.#timeout)}; ${DURABLE}; ${GUARD}; ${opening}`);
      await work(client, rows[0]);
      await this.#commitEffect(client);
    } catch (err) {
      await this.#abandon(client, err);
      throw err;
    }
  }

  /** Runs the work in a transaction for the package's own statements, whose commit waits for the disk. */
  async bookkeeping<T>(work: () => Promise<T>, { commit = true } = {}): Promise<T> {
    const client = await this.connect();
    try {
      await send(client, `BEGIN; ${READ_COMMITTED}; ${this.#limits(DEADLINE)}; ${DURABLE}`);
      const result = await work();
      await send(client, commit ? this.#commit() : "ROLLBACK");
      return result;
    } catch (err) {
      await this.#abandon(client, err);
      throw err;
    }
  }

  /**
   * Runs a statement in the open transaction, or else in one of its own.
   *
   * That takes one round trip, because the values are then quoted into the text. The server can log that text, so a
   * payload belongs in an open transaction.
   */
  async query<Row extends pg.QueryResultRow>(text: string, ...values: unknown[]): Promise<pg.QueryResult<Row>> {
    const client = await this.connect();
    if (client.getTransactionStatus() !== "I") return send(client, text, values);
    const result = await send(client, `${READ_COMMITTED}; ${this.#limits(DEADLINE)}; ${withValues(text, values)}`);
    this.#usedAt = performance.now();
    return result;
  }

  /** Runs a statement, and returns its first row if there is one. */
  async row<Row extends pg.QueryResultRow>(text: string, ...values: unknown[]): Promise<Row | undefined> {
    const { rows } = await this.query<Row>(text, ...values);
    return rows[0];
  }

  async queryWithoutDeadline(text: string): Promise<void> {
    const client = await this.connect();
    await execute(client, `SET LOCAL statement_timeout TO DEFAULT; ${text}`);
  }

  /**
   * Ends a failed transaction, with a ROLLBACK after an OutOfTurnError, and otherwise by closing the connection.
   *
   * Unlike a ROLLBACK, a hang-up waits for no statement that a handler has left running.
   */
  async #abandon(client: pg.Client, err: unknown): Promise<void> {
    if (err instanceof OutOfTurnError) await send(client, "ROLLBACK");
    else this.close();
  }

  async #commitEffect(client: pg.Client): Promise<void> {
    try {
      await send(client, `CLOSE inbox_guard; ${this.#commit()}`);
    } catch (cause) {
      const refused = cause instanceof pg.DatabaseError && (await isAlive(client));
      throw refused ? new AttemptError(`the commit has failed: ${describe(cause)}`, { cause }) : cause;
    }
  }

  /**
   * Returns the SQL that commits a transaction, even if the client hangs up meanwhile.
   *
   * A slow deferred trigger thus runs to its end, and the next attempt finds a duplicate.
   */
  #commit(): string {
    return `${this.#lockCommits}; ${this.#watchClient(0)} COMMIT`;
  }

  /** Returns the SQL that sets a transaction's timeouts on the server. They release the locks of a frozen replica. */
  #limits(milliseconds: number): string {
    const limit = Math.ceil(milliseconds + GRACE);
    return `${this.#watchClient(1000)}
      SET LOCAL idle_in_transaction_session_timeout = ${limit}; SET LOCAL statement_timeout = ${limit}`;
  }

  /**
   * Returns the SQL that sets how often PostgreSQL checks for a lost client, or "" if it cannot.
   *
   * Without that check, a session that waits for a lock does not notice a hang-up.
   */
  #watchClient(milliseconds: number): string {
    return this.#canWatchClient ? `SET LOCAL client_connection_check_interval = ${milliseconds};` : "";
  }
}

/** Tells whether the connection still answers. An error's SQLSTATE does not always show that it is broken. */
export async function isAlive(client: pg.Client): Promise<boolean> {
  try {
    await send(client, ""); // a failed transaction accepts it, too
    return true;
  } catch {
    return false;
  }
}

/**
 * Tells whether PostgreSQL accepts client_connection_check_interval.
 *
 * It refuses the setting on Windows, and before version 14.
 */
async function canWatchClient(client: pg.Client): Promise<boolean> {
  try {
    await send(client, "SELECT set_config('client_connection_check_interval', '1000', true)");
    return true;
  } catch (err) {
    if (err instanceof pg.DatabaseError && REFUSED_SETTING.includes(err.code ?? "")) return false;
    throw err;
  }
}

/**
 * Sends SQL and returns the result of its last statement, or hangs up and throws at the deadline.
 *
 * It never cancels: that would end a commit's wait for the synchronous standby, and report a success.
 */
async function send(client: pg.Client, text: string, values: unknown[] = []): Promise<pg.QueryResult> {
  const results = await within(DEADLINE, execute(client, text, values), () => {
    hangUp(client);
    throw new Error(
      `PostgreSQL has not answered for ${DEADLINE / 1000} s: ` +
        "it is away, or waits for a lock, a deferred trigger, a synchronous standby or a pooler's free session",
    );
  });
  return Array.isArray(results) ? results.at(-1) : results;
}
