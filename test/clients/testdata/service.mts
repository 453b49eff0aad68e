// The service of the suite. Each event says what its handler does after the effect; service.py does the same.

import { EventEmitter, once } from "node:events";
import { existsSync, readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { type Handler, PermanentError, serve } from "relay-inbox";

const { env } = process;
const tasks = new EventEmitter();
let leftover: Promise<unknown> | undefined;

const handle: Handler = async (tx, message) => {
  const seen = `${message.subject} ${message.aggregateId} ${message.headers.Status}`;
  const write = (): Promise<unknown> => tx.query("INSERT INTO effects (id, seen) VALUES ($1, $2)", [message.id, seen]);
  const writeLater = (): Promise<unknown> => once(tasks, "wake").then(write);

  if (env.WORK_MS) await sleep(Number(env.WORK_MS));
  await write();
  switch (env.CURED ? "" : message.json()) {
    case "fails":
      throw new Error("no\0 stock");
    case "fails in euros":
      throw new Error("5 € are missing");
    case "is permanent":
      throw new PermanentError("no such order");
    case "catches an error":
      return tx.query("INSERT INTO members VALUES (1), (1)").catch(() => {});
    case "commits":
      return tx.query("COMMIT");
    case "rolls back":
      return tx.query("ROLLBACK");
    case "rolls back and writes":
      return Promise.all([tx.query("ROLLBACK"), write()]);
    case "begins again":
      return tx.query("ROLLBACK; BEGIN");
    case "throws something else":
      throw "Rollback";
    case "fails at the commit":
      return tx.query("INSERT INTO deferred VALUES (1), (1)");
    case "forgets an await":
      return [1, 2].forEach(async () => {
        await write();
      });
    case "forgets an await and fails":
      void write().then(write);
      throw new Error("no such customer");
    case "forgets the await of a bad value":
      void tx.query("SELECT $1::jsonb", [{ amount: 1n }]);
      return tx.query("SELECT 1");
    case "fails beside a task":
      return Promise.all([writeLater(), tx.query("SELECT 1/0")]);
    case "leaves a task":
      leftover = writeLater();
      return;
    case "wakes the tasks":
      tasks.emit("wake");
      await Promise.allSettled([leftover]); // it may hold a lock of the service
      return tx.query("SELECT pg_sleep(0.1)");
    case "uses a savepoint":
      await tx.query("SAVEPOINT member");
      return tx.query("INSERT INTO members VALUES (1), (1)").catch(() => tx.query("ROLLBACK TO member"));
    case "hangs":
      return writeLater();
    case "blocks": // beyond the idle timeout
      return Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 7000);
    case "waits at the gate":
      return tx.query("SELECT pg_advisory_xact_lock(1)");
    case "freezes":
      return process.kill(process.pid, "SIGSTOP");
    case "dies":
      return process.kill(process.pid, "SIGKILL");
  }
};

function readUrl(): string | Promise<string> {
  const url = readFileSync(env.URL_FILE ?? "", "utf8");
  return url === "hangs" ? new Promise(() => {}) : url;
}

function onReady(): void {
  if (env.ON_READY === "fails") throw new Error("no probe");
  console.log("told the probe");
}

async function awaitFile(): Promise<void> {
  console.log("waits for its file");
  while (!existsSync(env.READY_FILE ?? "")) await sleep(50);
}

const number = (text: string | undefined, unit = 1): number | undefined => (text ? Number(text) * unit : undefined);
// They have no type, and only a variable sets them, so that this program also runs on an earlier release.
const further: Record<string, unknown> = { concurrency: number(env.CONCURRENCY) };
if (env.URL_FILE) further.databaseUrl = env.ASYNC ? () => sleep(0).then(readUrl) : readUrl;
if (env.LOGIN_MS) further.databaseUrl = () => sleep(Number(env.LOGIN_MS), env.DATABASE_URL);
if (env.ON_READY) further.onReady = env.ASYNC ? () => sleep(0).then(onReady) : onReady;
if (env.READY_FILE) further.onReady = awaitFile;

const stop = new AbortController();
process.once("SIGTERM", () => stop.abort());
await serve({
  name: env.CONSUMER ?? "",
  stream: env.STREAM,
  databaseUrl: env.DATABASE_URL ?? "",
  natsUrl: env.NATS_URL ?? "",
  handlers: Object.fromEntries((env.SUBJECTS?.match(/\S+/g) ?? []).map((subject) => [subject, handle])),
  attempts: number(env.ATTEMPTS),
  timeout: number(env.TIMEOUT, 1000),
  startTime: env.START ? new Date(Number(env.START) * 1000) : undefined,
  pruneOlderThan: number(env.PRUNE_HOURS, 3_600_000),
  signal: stop.signal,
  ...further,
});
