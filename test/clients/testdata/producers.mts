// Writes events with the manual's recipe that the variable ORM names, as in producers.py.

import { drizzle } from "drizzle-orm/node-postgres";
import { emit as emitInDrizzle } from "./ordering_drizzle.mts";
import { emit as emitInPrisma, prisma } from "./ordering_prisma.mts";

const payloads = { object: { text: "it's 100 %s" }, array: [1, "two"], undone: {} };
const rollback = new Error("roll back");
const db = drizzle(process.env.DATABASE_URL ?? "");

function write(topic: string, payload: unknown): Promise<void> {
  const end = (): void => {
    if (topic === "undone") throw rollback;
  };
  if (process.env.ORM === "Drizzle") return db.transaction((tx) => emitInDrizzle(tx, topic, "order-1", payload).then(end));
  return prisma.$transaction((tx) => emitInPrisma(tx, topic, "order-1", payload).then(end), {
    maxWait: 60_000,
    timeout: 60_000,
  });
}

for (const [topic, payload] of Object.entries(payloads)) {
  await write(topic, payload).catch((err) => {
    if (err !== rollback) throw err;
  });
}
await prisma.$disconnect();
await db.$client.end();
