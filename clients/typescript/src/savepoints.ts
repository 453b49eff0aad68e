// Follows the savepoints of one attempt. They nest, but the transactions of an ORM, which they stand for, can overlap
// with other statements. A rollback then undoes a write whose sender takes it for done.

import type pg from "pg";

/** The key under which a statement names the client of poolOn that has sent it. The handler's own have none. */
export const SENDER: unique symbol = Symbol.for("relay-inbox.sender");

export type Statement = pg.QueryConfig & { [SENDER]?: object };

const COMMAND =
  /(?:^|;)\s*(savepoint|release|rollback\s+(?:work\s+|transaction\s+)?to)\s+(?:savepoint\s+)?("[^"]+"|\w+)/gi;

interface Savepoint {
  name: string;
  sender: object | undefined;
  /** Whether another sender's statement has run since the savepoint was set. */
  shared: boolean;
}

/** The open savepoints of one attempt, and whether a rollback has undone another sender's statement. */
export class Savepoints {
  readonly #open: Savepoint[] = []; // the innermost first
  #fault: string | undefined;

  /** The reason why the attempt must not commit once its handler has ended, if there is one. */
  get fault(): string | undefined {
    if (this.#fault) return this.#fault;
    if (this.#open.some(({ sender }) => sender)) return "the handler has left a transaction of its ORM open";
    return undefined;
  }

  /**
   * Marks as shared each open savepoint that another sender (an ORM's client, or the handler itself) has set, so that a
   * rollback to it fails the attempt, and follows the savepoint commands of a successful statement.
   */
  noteSuccess({ text, [SENDER]: sender }: Statement): void {
    for (const savepoint of this.#open) {
      if (savepoint.sender !== sender) savepoint.shared = true;
    }
    // A prepared statement may have only a name.
    for (const [, command, name] of (text ?? "").matchAll(COMMAND)) {
      this.#follow(command.toLowerCase(), name.replaceAll('"', "").toLowerCase(), sender);
    }
  }

  /** Fails the attempt if the statement that has failed is an ORM's request for another isolation level. */
  noteFailure({ text, [SENDER]: sender }: Statement): void {
    if (sender && /^\s*set transaction .*isolation level/i.test(text)) {
      this.#fault ??= "a transaction of the ORM has asked for another isolation level than that of its event";
    }
  }

  #follow(command: string, name: string, sender: object | undefined): void {
    if (command === "savepoint") {
      this.#open.unshift({ name, sender, shared: false });
      return;
    }
    const depth = this.#open.findIndex((savepoint) => savepoint.name === name);
    if (depth < 0) return;
    if (command === "release") {
      this.#open.splice(0, depth + 1);
      return;
    }
    if (this.#open[depth].shared) {
      this.#fault ??= "a rollback has also undone a statement from outside its transaction: run them in turn";
    }
    this.#open.splice(0, depth); // a rollback keeps its own savepoint
  }
}
