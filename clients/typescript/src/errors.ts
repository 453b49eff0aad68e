// The kinds of error. Any other error is an outage, after which serve tries again.

import { inspect } from "node:util";

/** A handler throws this if another attempt would not help. The event becomes a dead letter at once. */
export class PermanentError extends Error {
  override name = "PermanentError";
}

/** The tables or the JetStream consumer could lose or double an effect, so serve does not use them. */
export class SetupError extends Error {
  override name = "SetupError";
}

/** The event or its handler is to blame, and not a server. Its cause is what the handler has thrown, if anything. */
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
