// What a handler gets.

import type pg from "pg";
import { PermanentError } from "./errors.js";
import type { Event } from "./event.js";

/** A delivered event, as its handler gets it. */
export interface Message {
  /** The event's id, from the header Nats-Msg-Id. It is the same in each delivery. */
  readonly id: string;
  /** The NATS subject on which the event was published. */
  readonly subject: string;
  /** The id of the entity that the event is about, if the producer has named one. */
  readonly aggregateId: string | undefined;
  /** The message's headers, with one value for each name. */
  readonly headers: Readonly<Record<string, string>>;
  /** The event's payload. */
  readonly data: Uint8Array;
  /**
   * Parses the payload as JSON, or throws PermanentError if it is malformed. It does not check the type.
   * Like JSON.parse, it rounds an integer beyond 2^53.
   */
  json<T = unknown>(): T;
}

/**
 * The PostgreSQL transaction in which a handler writes its effect.
 *
 * It runs its statements in turn, and none once the handler has ended.
 */
export interface Transaction {
  /** Runs a statement in the transaction, as pg's own query does. */
  query<Row extends pg.QueryResultRow = pg.QueryResultRow>(
    statement: string | pg.QueryConfig,
    values?: unknown[],
  ): Promise<pg.QueryResult<Row>>;
}

/** A function that gives an event its effect, in the open transaction tx. It neither commits nor rolls back. */
export type Handler = (tx: Transaction, message: Message) => Promise<unknown>;

/**
 * Returns an event as the Message that a handler gets.
 *
 * It is a copy, so that nothing that the handler changes reaches a dead letter.
 */
export function messageOf(event: Event): Message {
  const headers = Object.fromEntries(Object.entries(event.headers).map(([name, values]) => [name, values[0]]));
  const data = Buffer.from(event.payload);
  return {
    id: event.id,
    subject: event.subject,
    aggregateId: headers["Relay-Aggregate-Id"],
    headers,
    data,
    json() {
      try {
        return JSON.parse(new TextDecoder("utf-8", { fatal: true }).decode(data));
      } catch (cause) {
        throw new PermanentError("the payload is no JSON", { cause });
      }
    },
  };
}

/** Reports whether JSON.parse changes an integer of this JSON, as a value or in print. */
export function hasRoundedInteger(data: Uint8Array): boolean {
  const json = new TextDecoder().decode(data);
  if (!/\d{16}/.test(json)) return false;
  const withoutStrings = json.replace(/\\./g, "").replace(/"[^"]*"/g, "");
  const longIntegers = withoutStrings.match(/(?<![\d.])\d{16,}(?![\d.eE])/g) ?? [];
  return longIntegers.some((digits) => String(Number(digits)) !== digits || BigInt(Number(digits)) !== BigInt(digits));
}
