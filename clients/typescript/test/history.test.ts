import assert from "node:assert/strict";
import { test } from "node:test";
import type { ConsumerInfo } from "@nats-io/jetstream";
import { type Stored, updated } from "../src/history.js";
import { eachCase } from "./cases.js";

type Consumer = { created: string; filter: string[]; deliveries: number; sequence: number; at: string };
type Check = { stored: Stored; consumer: Consumer; handlers: string[]; former_filter?: string[]; want: Stored | null };

/** Returns a case's consumer as JetStream reports it. */
function infoOf({ created, filter, deliveries, sequence, at }: Consumer): ConsumerInfo {
  const config = filter.length > 1 ? { filter_subjects: filter } : { filter_subject: filter[0] };
  return { created, ts: at, config, delivered: { consumer_seq: deliveries, stream_seq: sequence } } as ConsumerInfo;
}

function check({ stored, consumer, handlers, former_filter, want }: Check): void {
  const before = JSON.stringify(stored);
  const history = updated(stored, infoOf(consumer), handlers, former_filter);
  assert.equal(JSON.stringify(stored), before, "the caller compares the result with what it has passed");
  if (want) assert.deepEqual(history, want);
  else assert.equal(JSON.stringify(history), before); // even another order of the keys would cause a write
}

eachCase("history.json", "all_languages", check);
eachCase("history.json", "packages", check);

test("the history keeps the latest hundred filters", () => {
  const filters = Array.from({ length: 101 }, (_, n) => [`s${n}`]);
  let history: Stored = {};
  for (const [n, filter] of filters.entries()) {
    const at = new Date(Date.UTC(2027, 0, 15, 9, 0, n)).toISOString();
    const consumer = { created: "2027-01-15T08:00:00Z", filter, deliveries: n, sequence: n, at };
    history = updated(history, infoOf(consumer), filter);
  }
  const kept = history.filters?.map((entry) => entry.subjects);
  assert.deepEqual(kept, filters.slice(1));
});
