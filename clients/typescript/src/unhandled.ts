// Keeps the process alive when the error of a handler's statement is not awaited.
//
// Node.js exits at a rejection that nobody handles. After a forgotten await, the error of a handler's statement is one,
// and its event would end each replica instead of becoming a dead letter.

import { chainOf } from "./errors.js";

const statementErrors = new WeakSet<Error>();

/**
 * Throws the error of a handler's statement again, after adding a process-wide listener for unhandled rejections that
 * keeps the process alive if nobody catches that error.
 */
export function tolerateUnhandled(err: unknown): never {
  if (err instanceof Error) statementErrors.add(err);
  if (!process.listeners("unhandledRejection").includes(onUnhandled)) {
    process.prependListener("unhandledRejection", onUnhandled); // so it still counts a listener that runs only once
  }
  throw err;
}

function onUnhandled(reason: unknown): void {
  if (chainOf(reason).some((err) => statementErrors.has(err))) return;
  if (process.listenerCount("unhandledRejection") === 1) throw reason; // as without this listener
}
