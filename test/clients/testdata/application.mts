// A service in an application that exits at an unhandled rejection. Each event says what its handler does.

import { drizzle, type NodePgClient } from "drizzle-orm/node-postgres";
import { type Handler, PermanentError, serve, type Transaction } from "relay-inbox";

process.on("unhandledRejection", () => process.exit(1));

async function divide(tx: Transaction): Promise<void> {
  await tx.query("SELECT 1/0");
}

const handle: Handler = async (tx, message) => {
  message.json();
  const payload = new TextDecoder().decode(message.data);
  const { rows } = await tx.query("SELECT $1::jsonb ->> 'id' AS id", [payload]);
  await tx.query("INSERT INTO effects (id, seen) VALUES ($1, $2)", [message.id, rows[0].id]);
  switch (message.id) {
    case "fails":
      return divide(tx);
    case "catches the error":
      return divide(tx).catch(() => {});
    case "hides the error":
      return divide(tx).finally(() => tx.query("SELECT 1"));
    case "wraps the error":
      throw new PermanentError("", { cause: new RangeError("division by zero") });
    case "forgets an await":
      void tx.query("SELECT 1");
      void tx.query("SELECT 2");
      return;
    case "commits through Drizzle":
      return drizzle({ client: tx as NodePgClient }).transaction(async () => {});
  }
};

void serve({
  name: "shipping",
  databaseUrl: process.env.DATABASE_URL ?? "",
  natsUrl: process.env.NATS_URL ?? "",
  handlers: { "outbox.order.placed": handle },
  attempts: 1,
  ...JSON.parse(process.env.OPTIONS ?? "{}"),
});
