// A service in an application that has replaced pg's parsers and defaults. settings.py does the same with psycopg.

import assert from "node:assert/strict";
import pg from "pg";
import { type Handler, PermanentError, serve } from "relay-inbox";

const { env } = process;

for (const oid of Object.values(pg.types.builtins)) {
  pg.types.setTypeParser(oid, "text", () => "the application's");
  pg.types.setTypeParser(oid, "binary", () => "the application's, in binary");
}
pg.defaults.binary = true;
pg.defaults.query_timeout = 1;

const INSERT = "INSERT INTO effects (id, seen) VALUES ($1, $2 || ' ' || pg_client_encoding()) RETURNING n";

const handle: Handler = async (tx, message) => {
  const seen = [message.subject, message.aggregateId, message.json()].join(" ");
  const insert = { text: INSERT, values: [message.id, seen], query_timeout: 60_000 };
  const { rows } = await tx.query(insert);
  assert.equal(rows[0].n, "the application's, in binary");
  if (message.json() === "is permanent" && !env.CURED) throw new PermanentError("5 € are missing");
};

await serve({
  name: "shipping",
  databaseUrl: env.DATABASE_URL ?? "",
  natsUrl: env.NATS_URL ?? "",
  handlers: Object.fromEntries((env.SUBJECTS ?? "").split(" ").map((subject) => [subject, handle])),
  concurrency: Number(env.CONCURRENCY ?? 1),
  pruneOlderThan: 365 * 86_400_000,
});
