// A handler that validates its event with Zod, and writes through Prisma in the event's transaction. It needs zod, version 7
// of prisma, @prisma/client and @prisma/adapter-pg, and relay-inbox from clients/typescript. shipping_probes.mts runs it.

import { PrismaPg } from "@prisma/adapter-pg";
import { type Handler, PermanentError, poolOn } from "relay-inbox";
import { z } from "zod";
import { PrismaClient } from "./generated/client.mts";

const Order = z.object({ id: z.guid() });

export const ship: Handler = async (tx, message) => {
  const order = Order.safeParse(message.json());
  if (!order.success) throw new PermanentError("the event is no order", { cause: order.error });

  // Never a global client: it would run statements outside this event's transaction.
  const prisma = new PrismaClient({ adapter: new PrismaPg(poolOn(tx)) });
  try {
    await prisma.shipment.create({ data: { orderId: order.data.id } });
  } finally {
    // With await, this would silently roll back a transaction that is still open, which must fail the attempt.
    prisma.$disconnect().catch(console.error);
  }
};
