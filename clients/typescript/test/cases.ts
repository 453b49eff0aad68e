// Reads the cases in clients/testdata, which the tests of Python and Go run too.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, test } from "node:test";

const FOLDER = join(__dirname, "../../../testdata"); // from build/test
const TIME_OF_DAY = /"(\d\d:\d\d:\d\d)"/g;

/** Returns one key of a file, with a date before each bare time of day. */
export function load<T>(file: string, key: string): T {
  const text = readFileSync(join(FOLDER, file), "utf8");
  return JSON.parse(text.replace(TIME_OF_DAY, '"2027-01-15T$1Z"'))[key];
}

/** Runs a check once for each case of a group, as a test with the case's name. */
export function eachCase<Case>(file: string, group: string, check: (given: Case) => void): void {
  const cases = load<(Case & { name: string })[]>(file, group);
  assert.ok(cases.length > 0);
  describe(`${file}: ${group}`, () => {
    for (const given of cases) test(given.name, () => check(given));
  });
}
