// One call of a handler, whose writes must stay inside its transaction.

import { setImmediate as nextTurn } from "node:timers/promises";
import type pg from "pg";
import type { Config } from "./config.js";
import { isAlive } from "./database.js";
import { AttemptError, describe } from "./errors.js";
import type { Handler, Message, Transaction } from "./message.js";
import { tolerateUnhandled } from "./unhandled.js";

type Outcome = { kind: "returned" } | { kind: "threw"; cause: unknown } | { kind: "late" };

/** It is used once. */
export class Attempt {
  readonly #client: pg.Client;
  readonly #message: Message;
  readonly #config: Config;
  #outcome: Outcome | undefined;
  #queue: Promise<unknown> = Promise.resolve();
  #unfinished = 0; // statements
  #outage: unknown;
  #unsent: unknown; // the error of a statement that has failed in pg, and so has not failed the transaction

  constructor(client: pg.Client, message: Message, config: Config) {
    this.#client = client;
    this.#message = message;
    this.#config = config;
  }

  /** Returns if the transaction may commit. Otherwise it throws an AttemptError or an outage. */
  async run(handler: Handler): Promise<void> {
    const { timeout } = this.#config;
    const deadline = performance.now() + timeout;
    let timer: NodeJS.Timeout | undefined;
    const late = new Promise<Outcome>((resolve) => {
      timer = setTimeout(resolve, timeout, { kind: "late" });
    });
    const outcome = await Promise.race([this.#call(handler), late]);
    this.#outcome = outcome;
    clearTimeout(timer);

    // A handler that blocks the event loop beats the timer. If it has outlasted the idle timeout, its connection is
    // broken, which must not pass for an outage.
    if (outcome.kind === "late" || performance.now() > deadline) {
      throw new AttemptError(`the handler has exceeded its timeout of ${timeout} ms`);
    }
    if (this.#outage) throw this.#outage;
    if (outcome.kind === "threw") throw new AttemptError(describe(outcome.cause), { cause: outcome.cause });
    await nextTurn(); // an ORM sends a statement that lacks its await some promises later
    this.#checkTransaction();
  }

  async #call(handler: Handler): Promise<Outcome> {
    const tx: Transaction = { query: (...args) => this.#query(...args) };
    try {
      await handler(tx, this.#message);
      return { kind: "returned" };
    } catch (cause) {
      return { kind: "threw", cause };
    }
  }

  #checkTransaction(): void {
    if (this.#unfinished > 0) {
      throw new AttemptError("the handler has returned before its statements had run: await each of them");
    }
    if (this.#unsent) throw new AttemptError(`a statement has failed in pg: ${describe(this.#unsent)}`);
    const status = this.#client.getTransactionStatus();
    if (status === "E") {
      throw new AttemptError(
        "a statement has failed, and the handler has caught its error: use ON CONFLICT or a savepoint",
      );
    }
    if (status !== "T") throw new AttemptError("the handler has ended its transaction");
  }

  #query(...args: Parameters<Transaction["query"]>): Promise<pg.QueryResult> {
    if (args.some((arg) => typeof arg === "function" || "submit" in Object(arg))) {
      throw new TypeError("tx.query returns a promise, and takes no callback, cursor or stream");
    }
    this.#unfinished++;
    const sent = this.#queue.then(() => this.#send(...args));
    this.#queue = sent.catch(() => {});
    return sent.catch(tolerateUnhandled).finally(() => {
      if (!this.#outcome) this.#unfinished--;
    });
  }

  async #send(statement: string | pg.QueryConfig, values?: unknown[]): Promise<pg.QueryResult> {
    if (this.#outcome || this.#client.getTransactionStatus() === "I") {
      const text = `this tx belongs to event ${JSON.stringify(this.#message.id)} and has ended, so the statement is refused`;
      if (this.#outcome?.kind === "returned") this.#config.log.error(text); // nobody may await it
      throw new Error(text);
    }
    try {
      return await this.#client.query(statement, values);
    } catch (err) {
      // This also refreshes the transaction's status, which pg learns only after it has reported the error.
      if (!(await isAlive(this.#client))) this.#outage = err;
      else if (this.#client.getTransactionStatus() === "T") this.#unsent = err;
      throw err;
    }
  }
}
