import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { type Config, configOf, type Service } from "../src/config.js";

type Case = [name: string, option: keyof Service, value: unknown];

const ship = async (): Promise<void> => {};

/** Returns the result of the checks for usual options, with some of them changed. */
function configWith(changes: object): Config {
  const usual = { name: "shipping", databaseUrl: "postgres://db", natsUrl: "nats://a", handlers: { order: ship } };
  return configOf({ ...usual, ...changes });
}

test("a missing or undefined option has the manual's default", () => {
  const config = configWith({ stream: undefined, timeout: undefined });
  assert.equal(config.stream, "OUTBOX");
  assert.equal(config.attempts, 600);
  assert.equal(config.timeout, 30_000);
  assert.equal(config.concurrency, 1);
  assert.equal(config.signal.aborted, false);
  assert.equal(config.log, console);
});

describe("a right option is kept", () => {
  const cases: Case[] = [
    ["the longest name", "name", "n".repeat(255)],
    ["a name with punctuation", "name", "Shipping_eu-2"],
    ["a function for the database's URL", "databaseUrl", () => "postgres://db"],
    ["a single attempt", "attempts", 1],
    ["attempts without a limit", "attempts", Infinity],
    ["the shortest timeout", "timeout", 100],
    ["a timeout of a day", "timeout", 86_400_000],
    ["the highest concurrency", "concurrency", 1000],
    ["a start", "startTime", new Date("2027-01-15T09:00:00Z")],
    ["an age above a minute", "pruneOlderThan", 61_000],
    ["options for NATS", "natsOptions", { user: "me" }],
    ["a function for onReady", "onReady", () => {}],
    ["a signal", "signal", AbortSignal.abort()],
    ["a logger", "log", { info() {}, warn() {}, error() {} }],
    ["wildcards that do not overlap", "handlers", { "order.*": ship, "order.*.>": ship }],
    ["a handler that returns a promise without async", "handlers", { order: () => ship() }],
  ];
  for (const [name, option, value] of cases) {
    test(name, () => assert.equal(configWith({ [option]: value })[option], value));
  }
});

describe("a wrong option is refused by name", () => {
  const cases: Case[] = [
    ["an unset name", "name", undefined],
    ["an empty name", "name", ""],
    ["a name that is too long", "name", "n".repeat(256)],
    ...[..." \n\0.*>/\\"].map((sign): Case => [`a name with ${JSON.stringify(sign)}`, "name", `a${sign}b`]),
    ["a stream with a dot", "stream", "OUT.BOX"],
    ["an unset URL of the database", "databaseUrl", undefined],
    ["a blank URL of NATS", "natsUrl", " "],
    ["unset handlers", "handlers", undefined],
    ["no handler", "handlers", {}],
    ["no attempt", "attempts", 0],
    ["attempts as text", "attempts", "3"],
    ["a timeout that is meant as seconds", "timeout", 99],
    ["a timeout above a day", "timeout", 86_400_001],
    ["no concurrency", "concurrency", 0],
    ["too much concurrency", "concurrency", 1001],
    ["a fraction as concurrency", "concurrency", 1.5],
    ["an invalid Date", "startTime", new Date("yesterday")],
    ["a start as text", "startTime", "2027-01-15T09:00:00Z"],
    ["null as the start", "startTime", null],
    ["an age below a minute", "pruneOlderThan", 59_999],
    ["an endless age", "pruneOlderThan", Infinity],
    ["options for NATS as text", "natsOptions", "tls"],
    ["no function for onReady", "onReady", true],
    ["a controller in place of its signal", "signal", new AbortController()],
    ["a logger without warn", "log", { info() {}, error() {} }],
    ["null as the logger", "log", null],
  ];
  for (const [name, option, value] of cases) {
    const refusal = { name: "TypeError", message: new RegExp(`^${option}: want `) };
    test(name, () => assert.throws(() => configWith({ [option]: value }), refusal));
  }
});

describe("wrong handlers are refused with the reason", () => {
  const cases: [name: string, handlers: object, message: RegExp][] = [
    ["a malformed subject", { "order..placed": ship }, /"order\.\.placed" is no NATS subject/],
    ["a partition to fill in", { "order.{partition}": ship }, /as a whole token/],
    ["overlapping partitions", { "{partition:2}.a": ship, "{partition:2}.*": ship }, /overlap/],
    ["no function", { order: null }, /must be an async function/],
    ["a generator", { async *order() {} }, /must be an async function/],
    ["overlapping subjects", { "order.*": ship, user: ship, "*.placed": ship }, /"order\.\*" and "\*\.placed" overlap/],
  ];
  for (const [name, handlers, message] of cases) {
    test(name, () => assert.throws(() => configWith({ handlers }), { name: "TypeError", message }));
  }
});

test("a misspelt option is refused with the list of options", () => {
  assert.throws(() => configWith({ timeOut: 1000 }), { name: "TypeError", message: /^timeOut is no option.* timeout/ });
});

test("a call without options is refused for its missing name", () => {
  assert.throws(() => configOf(undefined as unknown as Service), { name: "TypeError", message: /^name: want / });
});
