// The argument of serve, and its checks. login.ts and broker.ts check the URLs.

import { types } from "node:util";
import type { NodeConnectionOptions } from "@nats-io/transport-node";
import type { Handler } from "./message.js";
import { durablesOf, patternOf } from "./partitions.js";
import { isPattern, overlap } from "./subjects.js";

/** The options of serve, which describe one service. Durations are in milliseconds. */
export interface Service {
  /**
   * The name of the service's JetStream consumer, and of its records in the inbox's tables.
   *
   * Under a new name, events take effect again.
   */
  name: string;
  /**
   * The URL of the PostgreSQL database in which the handlers write, with one host or several.
   *
   * Several URLs have spaces between them. It can be a function, which is called for each login.
   */
  databaseUrl: string | (() => string | Promise<string>);
  /** The URL of a NATS server, or several URLs with commas between them. */
  natsUrl: string;
  /**
   * The handler for each subject. Subjects can have wildcards, and must not overlap.
   *
   * With the token {partition:N} in each, the service handles relay's N partitions at once, each on its own connection.
   */
  handlers: Record<string, Handler>;
  /** The name of the JetStream stream that has the events; by default OUTBOX. */
  stream?: string;
  /** The number of attempts after which a failing event becomes a dead letter; by default 600. It may be Infinity. */
  attempts?: number;
  /** The milliseconds that a handler may take before its attempt fails; by default 30 000. */
  timeout?: number;
  /**
   * The number of aggregates that are handled at a time, each on its own connection; by default 1.
   *
   * Above 1 the service needs the watcher, because acked events wait in inbox_held, and order holds only within an
   * aggregate.
   */
  concurrency?: number;
  /** The time at which the service begins: events that were committed earlier have no effect. Give a fixed time. */
  startTime?: Date;
  /** The age in milliseconds at which the ids of handled events are deleted; by default never. */
  pruneOlderThan?: number;
  /** Further options of the NATS client, such as user, pass and tls. */
  natsOptions?: NodeConnectionOptions;
  /**
   * A function that is called once, when both servers have first answered and PostgreSQL has accepted a claim.
   *
   * It is awaited, and its error ends serve.
   */
  onReady?: () => unknown;
  /** The signal that stops the service. Once it is aborted, serve finishes the events in flight and returns. */
  signal?: AbortSignal;
  /** The logger that gets the service's messages; by default the console. */
  log?: Record<"info" | "warn" | "error", (text: string) => unknown>;
}

export type Config = Service &
  Required<Pick<Service, "stream" | "attempts" | "timeout" | "concurrency" | "signal" | "log">>;

export const DAY = 86_400_000;

const MOST_LOOPS = 1000; // inbox_held has no more rows for them

const NAME = "a name without spaces and without . * > / \\";
const isName = (value: unknown): boolean => typeof value === "string" && /^[^\s\0.*>/\\]{1,255}$/.test(value);
const isText = (value: unknown): boolean => typeof value === "string" && value.trim() !== "";
const isWithin = (value: unknown, least: number, most: number): boolean =>
  typeof value === "number" && value >= least && value <= most;

/**
 * Checks the options of serve, and returns them with their defaults.
 *
 * It checks the types, too, because JavaScript and process.env get past the compiler.
 */
export function configOf(service: Service): Config {
  const { signal } = new AbortController();
  const c = {
    stream: "OUTBOX",
    attempts: 600,
    timeout: 30_000,
    concurrency: 1,
    signal,
    log: console,
    ...defined(service),
  };
  const rules: Record<keyof Service, [holds: boolean, want: string]> = {
    name: [isName(c.name), NAME],
    stream: [isName(c.stream), NAME],
    databaseUrl: [
      isText(c.databaseUrl) || typeof c.databaseUrl === "function",
      "a URL, or a function that returns one",
    ],
    natsUrl: [isText(c.natsUrl), "a URL"],
    handlers: [Object.keys(c.handlers ?? {}).length > 0, "an object with a handler for at least one subject"],
    attempts: [isWithin(c.attempts, 1, Infinity), "a number from 1, or Infinity"],
    timeout: [isWithin(c.timeout, 100, DAY), "milliseconds, from 100 up to a day"],
    concurrency: [
      Number.isInteger(c.concurrency) && isWithin(c.concurrency, 1, MOST_LOOPS),
      `an integer from 1 to ${MOST_LOOPS}`,
    ],
    startTime: [c.startTime === undefined || Number.isFinite(c.startTime?.getTime?.()), "a valid Date"],
    pruneOlderThan: [
      c.pruneOlderThan === undefined || isWithin(c.pruneOlderThan, 60_000, Number.MAX_SAFE_INTEGER),
      "milliseconds that exceed the stream's max_age",
    ],
    natsOptions: [typeof (c.natsOptions ?? {}) === "object", "an object"],
    onReady: [c.onReady === undefined || typeof c.onReady === "function", "a function without arguments"],
    signal: [c.signal instanceof AbortSignal, "an AbortSignal"],
    log: [[c.log?.info, c.log?.warn, c.log?.error].every(Boolean), "an object with info, warn and error"],
  };
  const unknown = Object.keys(c).find((option) => !(option in rules));
  if (unknown) throw new TypeError(`${unknown} is no option: want one of ${Object.keys(rules).join(", ")}`);
  for (const [option, [holds, want]] of Object.entries(rules)) {
    if (!holds) throw new TypeError(`${option}: want ${want}`);
  }
  checkHandlers(c.handlers);
  const [{ partitions }] = durablesOf(c.name, Object.keys(c.handlers));
  if (partitions > 0 && c.concurrency > 1) {
    throw new TypeError("concurrency: leave it out, because each partition already has a loop of its own");
  }
  return c;
}

/** Returns a copy of the options without the undefined properties, so that those override no default. */
export function defined<T extends object>(options: T): T {
  return Object.fromEntries(Object.entries(options ?? {}).filter(([, value]) => value !== undefined)) as T;
}

function checkHandlers(handlers: Record<string, Handler>): void {
  for (const [subject, handler] of Object.entries(handlers)) {
    const quoted = JSON.stringify(subject);
    if (!isPattern(subject)) throw new TypeError(`handlers: ${quoted} is no NATS subject`);
    if (typeof handler !== "function" || types.isGeneratorFunction(handler)) {
      throw new TypeError(`handlers: that of ${quoted} must be an async function of (tx, message)`);
    }
    const other = Object.keys(handlers).find(
      (other) => other !== subject && overlap(patternOf(subject), patternOf(other)),
    );
    if (other)
      throw new TypeError(`handlers: ${quoted} and "${other}" overlap, but an event can have only one handler`);
  }
}
