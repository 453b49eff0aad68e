import assert from "node:assert/strict";
import { asRegex, covers, isPattern, overlap, uncovered } from "../src/subjects.js";
import { eachCase } from "./cases.js";

type Pattern = { text: string; valid: boolean };
type Match = { pattern: string; subject: string; matches: boolean };
type Pair = { one: string; other: string; covers: boolean; overlap: boolean };
type Filter = { subjects: string[]; filter: string[]; uncovered: string[] };

eachCase<Pattern>("wildcards.json", "patterns", ({ text, valid }) => {
  assert.equal(isPattern(text), valid);
});

eachCase<Match>("wildcards.json", "matches", ({ pattern, subject, matches }) => {
  assert.equal(covers(pattern, subject), matches);
  // PostgreSQL's operator ~ also searches the whole text.
  assert.equal(new RegExp(asRegex(pattern)).test(subject), matches);
});

eachCase<Pair>("wildcards.json", "pairs", ({ one, other, ...want }) => {
  assert.equal(covers(one, other), want.covers);
  assert.equal(overlap(one, other), want.overlap);
  assert.equal(overlap(other, one), want.overlap);
});

eachCase<Filter>("wildcards.json", "filters", ({ subjects, filter, ...want }) => {
  assert.deepEqual(uncovered(subjects, filter), want.uncovered);
});
