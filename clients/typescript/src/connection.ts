// The connection that a handler gets as tx, which keeps its writes inside its transaction.

import type pg from "pg";
import type { Config } from "./config.js";
import { isAlive } from "./database.js";
import { describe } from "./errors.js";
import type { Transaction } from "./message.js";
import { Savepoints } from "./savepoints.js";
import { tolerateUnhandled } from "./unhandled.js";

/**
 * The connection that a handler gets as tx, which refuses statements outside the handler's transaction.
 *
 * It serves one call of a handler.
 */
export class Connection {
  outage: unknown;
  abortedBy: Error | undefined; // the error that has failed or ended the transaction, and that later ones can hide
  unsent: unknown; // the error of a statement that has failed in pg, and so has not failed the transaction
  readonly #client: pg.Client;
  readonly #eventId: string;
  readonly #log: Config["log"];
  readonly #savepoints = new Savepoints();
  #end: "returned" | "failed" | undefined; // how the handler has ended
  #queue: Promise<unknown> = Promise.resolve();
  #unfinished = 0; // the number of statements that are queued or running

  constructor(client: pg.Client, eventId: string, log: Config["log"]) {
    this.#client = client;
    this.#eventId = eventId;
    this.#log = log;
  }

  isWaiting(): boolean {
    return this.#unfinished > 0;
  }

  /** Notes how the handler has ended, and refuses all further statements. */
  end(handler: "returned" | "failed"): void {
    this.#end = handler;
  }

  /** Says why the transaction of a handler that has returned must not commit, or returns nothing if it may. */
  faultOfTransaction(): string | undefined {
    if (this.isWaiting()) return "the handler has returned before its statements had run: await each of them";
    if (this.unsent) return `a statement has failed in pg: ${describe(this.unsent)}`;
    const status = this.#client.getTransactionStatus();
    if (status === "E") {
      return "a statement has failed, and the handler has caught its error: use ON CONFLICT or a savepoint";
    }
    if (status !== "T") return "the handler has ended its transaction";
    return this.#savepoints.fault;
  }

  /** Queues a handler's statement behind its earlier ones, and returns its result. */
  query(...args: Parameters<Transaction["query"]>): Promise<pg.QueryResult> {
    if (args.some((arg) => typeof arg === "function" || "submit" in Object(arg))) {
      throw new TypeError("tx.query returns a promise, and takes no callback, cursor or stream");
    }
    this.#unfinished++;
    const caller = new Error();
    const sent = this.#queue.then(() => this.#send(...args));
    this.#queue = sent.catch(() => {});
    const result = sent
      .catch((err) => tolerateUnhandled(withFramesOf(caller, err)))
      .finally(() => {
        if (!this.#end) this.#unfinished--;
      });
    result.catch(() => {}); // after a forgotten await, the application's own listener for rejections might exit
    return result;
  }

  async #send(statement: string | pg.QueryConfig, values?: unknown[]): Promise<pg.QueryResult> {
    if (this.#end || this.#client.getTransactionStatus() === "I") {
      const text = `this tx belongs to event ${JSON.stringify(this.#eventId)} and has ended, so the statement is refused`;
      if (this.#end === "returned") this.#log.error(text); // it is possible that nobody awaits the statement
      throw new Error(text);
    }
    const noted = typeof statement === "string" ? { text: statement } : statement;
    try {
      const result = await this.#client.query(statement, values);
      this.#savepoints.noteSuccess(noted);
      if (this.#client.getTransactionStatus() === "T") this.abortedBy = undefined; // a savepoint has caught it
      return result;
    } catch (err) {
      // This also refreshes the transaction's status, which pg learns only after it has reported the error.
      if (!(await isAlive(this.#client))) this.outage = err;
      else if (this.#client.getTransactionStatus() === "T") this.unsent = err;
      else if (err instanceof Error) this.#noteAbort(err);
      this.#savepoints.noteFailure(noted);
      throw err;
    }
  }

  /**
   * Remembers the error that has failed the transaction, or makes that error the cause of a later one.
   *
   * In a failed transaction, PostgreSQL refuses each statement without saying what has failed.
   */
  #noteAbort(err: Error): void {
    if (this.abortedBy) err.cause ??= this.abortedBy;
    else this.abortedBy = err;
  }
}

/**
 * Gives an error the stack of the code that has sent its statement.
 *
 * The queue of statements keeps the handler out of the stack of pg's error.
 */
function withFramesOf(caller: Error, err: unknown): unknown {
  if (err instanceof Error) err.stack = caller.stack?.replace(/.*/, () => String(err));
  return err;
}
