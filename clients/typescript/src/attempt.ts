// One call of a handler, and the judgement whether its transaction may commit.

import { setImmediate as nextTurn } from "node:timers/promises";
import type pg from "pg";
import type { Config } from "./config.js";
import { Connection } from "./connection.js";
import { AttemptError, describe } from "./errors.js";
import { type Handler, hasRoundedInteger, type Message, type Transaction } from "./message.js";
import { within } from "./tasks.js";

type Outcome = { kind: "returned" } | { kind: "threw"; cause: unknown } | { kind: "late" };

/** The calls of serve that have warned of a rounded integer. */
const warnedOfRounding = new WeakSet<Config>();

/** One call of a handler for one event. It is used once. */
export class Attempt {
  readonly #connection: Connection;
  readonly #message: Message;
  readonly #config: Config;

  constructor(client: pg.Client, message: Message, config: Config) {
    this.#connection = new Connection(client, message.id, config.log);
    this.#message = message;
    this.#config = config;
  }

  /**
   * Calls a handler within its timeout, and returns only if its transaction may commit.
   *
   * Otherwise it throws an AttemptError or an outage.
   */
  async run(handler: Handler): Promise<void> {
    const { timeout } = this.#config;
    const deadline = performance.now() + timeout;
    const outcome = await within<Outcome>(timeout, this.#call(handler), () => ({ kind: "late" }));
    this.#connection.end(outcome.kind === "returned" ? "returned" : "failed");

    // A handler that blocks the event loop beats the timer. If it has outlasted the idle timeout, its connection is
    // broken, which must not pass for an outage.
    if (outcome.kind === "late" || performance.now() > deadline) {
      const waiting = this.#connection.isWaiting() ? ", and PostgreSQL has not answered its statement" : "";
      throw new AttemptError(`the handler has exceeded its timeout of ${timeout} ms${waiting}`);
    }
    if (this.#connection.outage) throw this.#connection.outage;
    if (outcome.kind === "threw") throw this.#failure(describe(outcome.cause), outcome.cause);
    await nextTurn(); // an ORM sends a statement that lacks its await some promises later
    const fault = this.#connection.faultOfTransaction();
    if (fault) throw this.#failure(fault, this.#connection.abortedBy ?? this.#connection.unsent);
  }

  async #call(handler: Handler): Promise<Outcome> {
    const tx: Transaction = { query: (...args) => this.#connection.query(...args) };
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

  #failure(reason: string, cause: unknown): AttemptError {
    const first = this.#connection.abortedBy?.message;
    const isHidden = first && !reason.includes(first);
    return new AttemptError(isHidden ? `${reason}; the first error was: ${first}` : reason, { cause });
  }
}
