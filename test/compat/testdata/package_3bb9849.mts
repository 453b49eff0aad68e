// What relay-inbox 0.14.0 has offered. The compiler checks the types, and a run checks the rest.

import assert from "node:assert/strict";
import type { NodeConnectionOptions } from "@nats-io/transport-node";
import type pg from "pg";
import type { Handler, Message, Service, Transaction } from "relay-inbox";
import { PermanentError, SetupError, serve } from "relay-inbox";
// No export shows the defaults. This path is not part of the record, and may follow the package's files.
import { configOf } from "./node_modules/relay-inbox/dist/config.js";

interface ReleasedMessage {
  readonly id: string;
  readonly subject: string;
  readonly aggregateId: string | undefined;
  readonly headers: Readonly<Record<string, string>>;
  readonly data: Uint8Array;
  json: <T = unknown>() => T;
}

interface ReleasedTransaction {
  query: <Row extends pg.QueryResultRow = pg.QueryResultRow>(
    statement: string | pg.QueryConfig,
    values?: unknown[],
  ) => Promise<pg.QueryResult<Row>>;
}

type ReleasedHandler = (tx: ReleasedTransaction, message: ReleasedMessage) => Promise<unknown>;

interface ReleasedService {
  name: string;
  databaseUrl: string;
  natsUrl: string;
  handlers: Record<string, ReleasedHandler>;
  stream?: string;
  attempts?: number;
  timeout?: number;
  startTime?: Date;
  pruneOlderThan?: number;
  natsOptions?: NodeConnectionOptions;
  signal?: AbortSignal;
  log?: Record<"info" | "warn" | "error", (text: string) => unknown>;
}

type Assignable<From extends To, To> = From;

export type Checks = [
  Assignable<typeof serve, (service: ReleasedService) => Promise<void>>,
  Assignable<keyof ReleasedService, keyof Service>,
  Assignable<ReleasedHandler, Handler>,
  // The unit test of a handler builds both of its arguments, so neither can get a required member.
  Assignable<ReleasedMessage, Message>,
  Assignable<ReleasedTransaction, Transaction>,
];

assert.equal(typeof serve, "function");
for (const [name, Class] of Object.entries({ PermanentError, SetupError })) {
  const err = new Class("why", { cause: 1 });
  assert.ok(err instanceof Error);
  assert.deepEqual([err.name, err.message, err.cause], [name, "why", 1]);
}

const config = configOf({ name: "n", databaseUrl: "postgres://db", natsUrl: "nats", handlers: { a: async () => {} } });
assert.equal(config.stream, "OUTBOX");
assert.equal(config.attempts, 600);
assert.equal(config.timeout, 30_000);
assert.equal(config.startTime, undefined);
assert.equal(config.pruneOlderThan, undefined);
