// Presents a handler's transaction to an ORM as a pool of pg.

import { EventEmitter } from "node:events";
import pg from "pg";
import type { Transaction } from "./message.js";
import { SENDER, type Statement } from "./savepoints.js";
import { tolerateUnhandled } from "./unhandled.js";

const BEGIN = /^\s*(?:begin(?: work| transaction)?|start transaction)\b\s*([a-z ,]*)[;\s]*$/i;
const COMMIT = /^\s*commit[;\s]*$/i;
const ROLLBACK = /^\s*rollback[;\s]*$/i;

// With another copy of pg, Drizzle knows a pool by the name of its class, which a minifier would change.
const Pool = Object.defineProperty(class extends pg.Pool {}, "name", { value: "Pool" });

/** For each tx, the end of the ORM's last transaction, in whichever of its pools. */
const lastTurns = new WeakMap<Transaction, Promise<void>>();

/**
 * Returns a pg.Pool for an ORM, whose statements run in tx, the handler's transaction.
 *
 * It has no connection of its own, and needs no end. The ORM's transactions become savepoints, and take turns. The
 * attempt fails if one of them stays open, asks for another isolation level, or rolls back a statement from outside it.
 */
export function poolOn(tx: Transaction): pg.Pool {
  // With another copy of pg, Prisma takes this pool for the options of a new one, which then has this Client, too.
  const Client = BorrowedClient.bind(null, tx) as unknown as pg.PoolConfig["Client"];
  return new Pool({ Client, max: Infinity });
}

type Callback = (err: unknown, result?: pg.QueryResult) => void;

/**
 * A stand-in for pg.Client that sends an ORM's statements to tx, and turns its transactions into savepoints.
 *
 * It has as much of pg.Client as a pool and an ORM use. The pool ends it at its release.
 */
class BorrowedClient extends EventEmitter {
  readonly #tx: Transaction;
  #endTurn: (() => void) | undefined; // while its transaction is open
  #rollback: "running" | "done" | undefined; // of its latest transaction
  #isReleased = false;

  constructor(tx: Transaction) {
    super();
    this.#tx = tx;
  }

  connect(done: () => void): void {
    queueMicrotask(done);
  }

  end(done?: () => void): void {
    this.#isReleased = true;
    this.#passTurn();
    done?.();
  }

  /**
   * Runs an ORM's statement in tx, with savepoints for BEGIN, COMMIT and ROLLBACK, and returns its result.
   *
   * Like pg's, it also takes a callback, in place of the values or after them. Knex and the pool's own query pass one.
   */
  query(statement: string | pg.QueryConfig, values?: unknown[] | Callback, done?: Callback): Promise<pg.QueryResult> {
    if (typeof values === "function") return this.query(statement, undefined, values);
    if ("submit" in Object(statement)) throw new TypeError("a client of poolOn takes no cursor or stream");
    const result = this.#run(typeof statement === "string" ? { text: statement } : statement, values);
    if (done) result.then((rows) => done(undefined, rows), done);
    return result;
  }

  #run(statement: pg.QueryConfig, values?: unknown[]): Promise<pg.QueryResult> {
    // After a transaction's timeout, Prisma still sends the rest of a nested write, which would commit with the event.
    const followsRollback = this.#rollback === "running" || (this.#rollback === "done" && this.#isReleased);
    if (followsRollback) {
      const refusal = new Error("this transaction of the ORM is rolled back, so the statement is refused");
      const refused = Promise.reject(refusal).catch(tolerateUnhandled);
      refused.catch(() => {}); // as for tx.query, because the application's own listener for rejections might exit
      return refused;
    }
    if (this.#endTurn) {
      if (COMMIT.test(statement.text)) return this.#commit();
      if (ROLLBACK.test(statement.text)) return this.#rollBack();
    } else {
      const begin = BEGIN.exec(statement.text);
      if (begin) return this.#begin(begin[1]);
    }
    return this.#send(statement, values);
  }

  async #begin(modes: string): Promise<pg.QueryResult> {
    this.#rollback = undefined;
    await this.#awaitTurn();
    try {
      const result = await this.#send({ text: "SAVEPOINT inbox_orm" });
      // PostgreSQL accepts only the isolation level that the transaction has already.
      if (modes) await this.#send({ text: `SET TRANSACTION ${modes}` });
      return result;
    } catch (err) {
      this.#passTurn(); // Drizzle does not release a client whose BEGIN has failed
      throw err;
    }
  }

  async #awaitTurn(): Promise<void> {
    const earlier = lastTurns.get(this.#tx);
    const own = new Promise<void>((resolve) => {
      this.#endTurn = resolve;
    });
    lastTurns.set(this.#tx, own);
    await earlier;
  }

  #passTurn(): void {
    this.#endTurn?.();
    this.#endTurn = undefined;
  }

  /**
   * Releases the savepoint of the ORM's transaction, and lets the ORM's next transaction begin.
   *
   * If this fails, the turn lasts until the ORM rolls back or releases the client.
   */
  async #commit(): Promise<pg.QueryResult> {
    const result = await this.#send({ text: "RELEASE inbox_orm" });
    this.#passTurn();
    return result;
  }

  async #rollBack(): Promise<pg.QueryResult> {
    this.#rollback = "running";
    try {
      await this.#send({ text: "ROLLBACK TO inbox_orm" });
      return await this.#commit();
    } finally {
      this.#rollback = "done";
    }
  }

  #send(statement: pg.QueryConfig, values?: unknown[]): Promise<pg.QueryResult> {
    // In a tagged template, text and values can be getters, which a spread leaves out.
    const signed: Statement = { ...statement, text: statement.text, values: statement.values, [SENDER]: this };
    return this.#tx.query(signed, values);
  }
}
