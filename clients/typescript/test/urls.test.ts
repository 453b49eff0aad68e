import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { inspect } from "node:util";
import { optionsOf } from "../src/broker.js";
import { urlsOf } from "../src/login.js";

const SECRET = "s3cret";

/** Checks that a parser refuses a URL with its own error, and that no part of that error has the password. */
function assertRefused(parse: () => unknown, message: RegExp): void {
  assert.throws(parse, { name: "TypeError", message });
  assert.throws(parse, (err) => !inspect(err).includes(SECRET));
}

describe("databaseUrl becomes one URL for each host", () => {
  const cases: [name: string, text: string, urls: string[]][] = [
    ["one host", "postgres://me:p%40ss@db:1/shop", ["postgres://me:p%40ss@db:1/shop"]],
    ["no database", "postgresql://db", ["postgresql://db"]],
    ["several hosts", "postgres://me@a:1,b/shop?x=1", ["postgres://me@a:1/shop?x=1", "postgres://me@b/shop?x=1"]],
    ["several URLs", "postgres://a/one postgres://b/two", ["postgres://a/one", "postgres://b/two"]],
    ["IPv6", "postgres://[::1]:1,[::2]:2/shop", ["postgres://[::1]:1/shop", "postgres://[::2]:2/shop"]],
    ["a comma in the password", "postgres://me:a,b@db/shop", ["postgres://me:a,b@db/shop"]],
    ["a socket's folder", "postgres:///shop?host=/run/postgresql", ["postgres:///shop?host=/run/postgresql"]],
    ["white space around it", " postgres://db/shop\n", ["postgres://db/shop"]],
  ];
  for (const [name, text, urls] of cases) {
    test(name, () => assert.deepEqual(urlsOf(text), urls));
  }
});

describe("a malformed databaseUrl is refused without quoting it", () => {
  const cases = {
    "only white space": " \n",
    "another scheme": `mysql://me:${SECRET}@db/shop`,
    "libpq's keywords": `host=db password=${SECRET}`,
    "a port that is no number": `postgres://me:${SECRET}/shop`,
    "a malformed second host": `postgres://me:${SECRET}@a:1,b:x/shop`,
    "a slash in the password": `postgres://me:1/${SECRET}@db/shop`,
    "a hash in the password": `postgres://me:1#${SECRET}@db/shop`,
  };
  for (const [name, text] of Object.entries(cases)) {
    test(name, () => assertRefused(() => urlsOf(text), /^databaseUrl: want postgres:\/\//));
  }
});

describe("a wrong scheme is named as the cause", () => {
  const cases = {
    "SQLAlchemy's": () => urlsOf(`postgresql+asyncpg://me:${SECRET}@db/shop`),
    "none, as in libpq's keywords": () => urlsOf(`host=db password=${SECRET}`),
    "a WebSocket's": () => optionsOf(`wss://me:${SECRET}@a:1`),
  };
  for (const [name, parse] of Object.entries(cases)) {
    test(name, () => assertRefused(parse, /scheme/));
  }
});

describe("natsUrl becomes the client's options", () => {
  const cases: [name: string, text: string, want: object][] = [
    ["one server", "nats://a:4222", { servers: ["a:4222"] }],
    ["no scheme", "a:4222", { servers: ["a:4222"] }],
    ["several servers with TLS", "tls://a:1,tls://b:2", { servers: ["a:1", "b:2"], tls: {} }],
    ["IPv6", "nats://[::1]:4222", { servers: ["[::1]:4222"] }],
    ["white space around each", " nats://a:1, b:2\n", { servers: ["a:1", "b:2"] }],
    ["an encoded login", "nats://m%65:p%40ss%2C@a:1", { servers: ["a:1"], user: "me", pass: "p@ss," }],
    ["an encoded token", "nats://to%2Fken@a:1", { servers: ["a:1"], token: "to/ken" }],
  ];
  for (const [name, text, want] of cases) {
    test(name, () => {
      const { pingInterval, timeout, maxReconnectAttempts, ...fromUrl } = optionsOf(text);
      assert.deepEqual(fromUrl, want);
    });
  }
});

test("the NATS client never stops reconnecting", () => {
  assert.equal(optionsOf("a").maxReconnectAttempts, -1);
});

describe("a malformed natsUrl is refused without quoting it", () => {
  const cases = {
    "a comma at the end": "nats://a:1,",
    "a WebSocket": `wss://me:${SECRET}@a:1`,
    "a port that is no number": `nats://me:${SECRET}`,
    "a slash in the password": `nats://me:1/${SECRET}@a:1`,
    "a question mark in the password": `nats://me:1?${SECRET}@a:1`,
    "a hash in the password": `nats://me:1#${SECRET}@a:1`,
  };
  for (const [name, text] of Object.entries(cases)) {
    test(name, () => assertRefused(() => optionsOf(text), /^natsUrl: want nats:\/\//));
  }
});
