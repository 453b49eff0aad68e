import assert from "node:assert/strict";
import { test } from "node:test";
import { parseTime } from "../src/event.js";
import { eachCase } from "./cases.js";

type Time = { text: string; microseconds: number | null };

eachCase<Time>("times.json", "times", ({ text, microseconds }) => {
  assert.equal(parseTime(text), microseconds === null ? undefined : BigInt(microseconds));
});

test("a missing header is no time", () => {
  assert.equal(parseTime(undefined), undefined);
});
