// What relay-inbox 0.15.0 has added. The compiler checks the types, and a run checks the rest.

import assert from "node:assert/strict";
import pg from "pg";
import type { Handler, Transaction } from "relay-inbox";
import { poolOn, type serve } from "relay-inbox";
// No export shows the defaults. This path is not part of the record, and may follow the package's files.
import { configOf } from "./node_modules/relay-inbox/dist/config.js";

interface ReleasedService {
  name: string;
  databaseUrl: string | (() => string | Promise<string>);
  natsUrl: string;
  handlers: Record<string, Handler>;
  concurrency?: number;
  onReady?: () => unknown;
}

type Assignable<From extends To, To> = From;

export type Checks = [
  Assignable<typeof serve, (service: ReleasedService) => Promise<void>>,
  Assignable<typeof poolOn, (tx: Transaction) => pg.Pool>,
];

assert.ok(poolOn({ query: () => Promise.reject(new Error("no statement is sent")) }) instanceof pg.Pool);

const service: ReleasedService = { name: "n", databaseUrl: () => "", natsUrl: "nats", handlers: { a: async () => {} } };
assert.equal(configOf(service).concurrency, 1);
assert.equal(configOf({ ...service, concurrency: 1000, onReady: () => {} }).concurrency, 1000);
