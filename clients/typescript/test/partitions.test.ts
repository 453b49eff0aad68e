import assert from "node:assert/strict";
import { test } from "node:test";
import { durablesOf, patternOf } from "../src/partitions.js";
import { eachCase } from "./cases.js";

type Accepted = { subjects: string[]; partitions: number; consumers: Record<string, string[]> };
type Refused = { subjects: string[]; error: string };

eachCase<Accepted>("partitions.json", "accepted", ({ subjects, partitions, consumers }) => {
  const want = Object.entries(consumers).map(([name, filter]) => ({ name, subjects: filter, partitions }));
  assert.deepEqual(durablesOf("shipping", subjects), want);
});

eachCase<Refused>("partitions.json", "refused", ({ subjects, error }) => {
  assert.throws(() => durablesOf("shipping", subjects), { name: "TypeError", message: new RegExp(error) });
});

test("the last consumer needs a name that fits", () => {
  assert.equal(durablesOf("s".repeat(250), ["{partition:1024}"]).length, 1024);
  assert.throws(() => durablesOf("s".repeat(251), ["{partition:1024}"]), /exceeds 255 characters/);
});

test("a handler takes any partition", () => {
  assert.equal(patternOf("outbox.{partition:8}.order.>"), "outbox.*.order.>");
});
