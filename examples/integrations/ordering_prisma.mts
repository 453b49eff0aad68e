// Writes an order and its event in one transaction of Prisma. It needs version 7 of prisma, @prisma/client and
// @prisma/adapter-pg, and the client of schema.prisma.

import { PrismaPg } from "@prisma/adapter-pg";
import { type Prisma, PrismaClient } from "./generated/client.mts";

export const prisma = new PrismaClient({ adapter: new PrismaPg({ connectionString: process.env.DATABASE_URL }) });

// The payload travels as text, because a driver would send an array as an array of PostgreSQL.
export async function emit(tx: Prisma.TransactionClient, topic: string, aggregate: string, payload: unknown) {
  await tx.$executeRaw`INSERT INTO outbox (topic, aggregate_id, payload)
    VALUES (${topic}, ${aggregate}, ${JSON.stringify(payload)}::text::jsonb)`;
}

export function place(customer: string): Promise<string> {
  return prisma.$transaction(async (tx) => {
    const { id } = await tx.order.create({ data: { customer } });
    await emit(tx, "order.placed", `order-${id}`, { id });
    return id;
  });
}
