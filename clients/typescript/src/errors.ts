// The kinds of error. Any other error is an outage, after which serve tries again.

import { inspect } from "node:util";

/**
 * The error that a handler throws to make its event a dead letter at once.
 *
 * It is for a failure that another attempt would not mend.
 */
export class PermanentError extends Error {
  override name = "PermanentError";
}

/** The error with which serve refuses tables, a JetStream consumer or a library that it cannot use safely. */
export class SetupError extends Error {
  override name = "SetupError";
}

/**
 * The failure of an attempt for which the event or its handler is to blame, and not a server.
 *
 * Its cause is what the handler has thrown, if anything.
 */
export class AttemptError extends Error {
  get permanent(): boolean {
    return chainOf(this).some((err) => err instanceof PermanentError);
  }
}

/** Returns an error and its causes. An ORM has PostgreSQL's error as the cause of its own. */
export function chainOf(err: unknown): Error[] {
  const chain: Error[] = [];
  for (let link = err; link instanceof Error && !chain.includes(link); link = link.cause) chain.push(link);
  return chain;
}

/** Puts anything that can be thrown into words, without nested objects such as the headers of a request. */
export function describe(err: unknown): string {
  if (err instanceof AggregateError) return [err, ...err.errors.flatMap(chainOf)].join(": ");
  return chainOf(err).join(": ") || inspect(err, { depth: 0 });
}
