// One call of a handler, whose writes must stay inside its transaction.

import { setImmediate as nextTurn } from "node:timers/promises";
import type pg from "pg";
import type { Config } from "./config.js";
import { isAlive } from "./database.js";
import { AttemptError, describe } from "./errors.js";
import { type Handler, hasRoundedInteger, type Message, type Transaction } from "./message.js";
import { Savepoints } from "./savepoints.js";
import { tolerateUnhandled } from "./unhandled.js";

type Outcome = { kind: "returned" } | { kind: "threw"; cause: unknown } | { kind: "late" };

/** The calls of serve that have warned of a rounded integer. */
const warnedOfRounding = new WeakSet<Config>();

/** It is used once. */
export class Attempt {
  readonly #client: pg.Client;
  readonly #message: Message;
  readonly #config: Config;
  readonly #savepoints = new Savepoints();
  #outcome: Outcome | undefined;
  #queue: Promise<unknown> = Promise.resolve();
  #unfinished = 0; // statements
  #outage: unknown;
  #abortedBy: Error | undefined; // the error that has failed or ended the transaction, and that later ones can hide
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
    if (outcome.kind === "threw") throw this.#failure(describe(outcome.cause), outcome.cause);
    await nextTurn(); // an ORM sends a statement that lacks its await some promises later
    const fault = this.#faultOfTransaction();
    if (fault) throw this.#failure(fault, this.#abortedBy ?? this.#unsent);
  }

  async #call(handler: Handler): Promise<Outcome> {
    const tx: Transaction = { query: (...args) => this.#query(...args) };
    try {
      await handler(tx, { ...this.#message, json: () => this.#json() });
      return { kind: "returned" };
    } catch (cause) {
      return { kind: "threw", cause };
    }
  }

  #json<T>(): T {
    const payload = this.#message.json<T>();
    if (!warnedOfRounding.has(this.#config) && hasRoundedInteger(this.#message.data)) {
      warnedOfRounding.add(this.#config);
      this.#config.log.warn(
        `json() has rounded an integer of event ${JSON.stringify(this.#message.id)}: read it from message.data, ` +
          "or let the producer send it as a string; this is logged only once",
      );
    }
    return payload;
  }

  /** Says why the transaction of a handler that has returned must not commit. */
  #faultOfTransaction(): string | undefined {
    if (this.#unfinished > 0) return "the handler has returned before its statements had run: await each of them";
    if (this.#unsent) return `a statement has failed in pg: ${describe(this.#unsent)}`;
    const status = this.#client.getTransactionStatus();
    if (status === "E") {
      return "a statement has failed, and the handler has caught its error: use ON CONFLICT or a savepoint";
    }
    if (status !== "T") return "the handler has ended its transaction";
    return this.#savepoints.fault;
  }

  #failure(reason: string, cause: unknown): AttemptError {
    const first = this.#abortedBy?.message;
    const isHidden = first && !reason.includes(first);
    return new AttemptError(isHidden ? `${reason}; the first error was: ${first}` : reason, { cause });
  }

  #query(...args: Parameters<Transaction["query"]>): Promise<pg.QueryResult> {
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
        if (!this.#outcome) this.#unfinished--;
      });
    result.catch(() => {}); // after a forgotten await, the application's own listener for rejections might exit
    return result;
  }

  async #send(statement: string | pg.QueryConfig, values?: unknown[]): Promise<pg.QueryResult> {
    if (this.#outcome || this.#client.getTransactionStatus() === "I") {
      const text = `this tx belongs to event ${JSON.stringify(this.#message.id)} and has ended, so the statement is refused`;
      if (this.#outcome?.kind === "returned") this.#config.log.error(text); // nobody may await it
      throw new Error(text);
    }
    const noted = typeof statement === "string" ? { text: statement } : statement;
    try {
      const result = await this.#client.query(statement, values);
      this.#savepoints.noteSuccess(noted);
      if (this.#client.getTransactionStatus() === "T") this.#abortedBy = undefined; // a savepoint has caught it
      return result;
    } catch (err) {
      // This also refreshes the transaction's status, which pg learns only after it has reported the error.
      if (!(await isAlive(this.#client))) this.#outage = err;
      else if (this.#client.getTransactionStatus() === "T") this.#unsent = err;
      else if (err instanceof Error) this.#noteAbort(err);
      this.#savepoints.noteFailure(noted);
      throw err;
    }
  }

  /** In a failed transaction, PostgreSQL refuses each statement without saying what has failed. */
  #noteAbort(err: Error): void {
    if (this.#abortedBy) err.cause ??= this.#abortedBy;
    else this.#abortedBy = err;
  }
}

/** The queue of statements keeps the handler out of the stack of pg's error. */
function withFramesOf(caller: Error, err: unknown): unknown {
  if (err instanceof Error) err.stack = caller.stack?.replace(/.*/, () => String(err));
  return err;
}
