import assert from "node:assert/strict";
import { test } from "node:test";
import type { Event } from "../src/event.js";
import { fingerprintOf, substituteOf } from "../src/fingerprint.js";
import { eachCase, load } from "./cases.js";

type Fields = Record<string, string>;
type Fingerprint = { event: Fields; fingerprint: string | null };
type Collision = { first: Fields; second: Fields; substitute: string | null };

const USUAL = load<Fields>("fingerprints.json", "usual");
const HEADERS = {
  position: "Relay-Position",
  aggregate: "Relay-Aggregate-Id",
  committed_at: "Relay-Committed-At",
  repaired: "Relay-Repaired",
};

/** Returns the usual event with a case's changes. */
function eventWith(changes: Fields): Event {
  const fields = { ...USUAL, ...changes };
  const headers: Event["headers"] = {};
  for (const [key, header] of Object.entries(HEADERS)) {
    if (fields[key]) headers[header] = [fields[key]];
  }
  const payload = Buffer.from(fields.payload);
  return { id: fields.id, stream: "OUTBOX", sequence: "1", subject: "outbox.order", headers, payload };
}

function substituteAfter(stored: Buffer | undefined, event: Event): string | undefined {
  const own = fingerprintOf(event);
  assert.ok(own && stored);
  return substituteOf(event, own, stored);
}

eachCase<Fingerprint>("fingerprints.json", "fingerprints", ({ event, fingerprint }) => {
  assert.equal(fingerprintOf(eventWith(event))?.toString("hex"), fingerprint?.replaceAll(" ", ""));
});

eachCase<Collision>("fingerprints.json", "collisions", ({ first, second, substitute }) => {
  const stored = fingerprintOf(eventWith(first));
  assert.equal(substituteAfter(stored, eventWith(second)), substitute ?? undefined);
});

test("a claim without a fingerprint makes a duplicate", () => {
  assert.equal(substituteAfter(Buffer.alloc(0), eventWith({})), undefined);
  assert.equal(substituteAfter(Buffer.alloc(23, 1), eventWith({})), undefined);
});

test("a NUL in the aggregate counts as what inbox_held stores for it", () => {
  assert.deepEqual(fingerprintOf(eventWith({ aggregate: "a\0" })), fingerprintOf(eventWith({ aggregate: "a\ufffd" })));
});
