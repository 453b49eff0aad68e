// A service that waits for an API with the manual's recipe; courier.py does the same.

import { setTimeout as sleep } from "node:timers/promises";
import { type Handler, type Message, serve } from "relay-inbox";

class CourierUnavailable extends Error {
  readonly retryAfter: number;

  constructor(retryAfter: number) {
    super("the courier is unavailable");
    this.retryAfter = retryAfter;
  }
}

async function bookCourier(message: Message): Promise<void> {
  const response = await fetch(`${process.env.COURIER_URL}/${message.id}`);
  if (!response.ok) throw new CourierUnavailable(Number(response.headers.get("Retry-After")));
}

const ship: Handler = async (tx, message) => {
  try {
    await bookCourier(message);
  } catch (err) {
    if (err instanceof CourierUnavailable) await sleep(1000 * Math.min(err.retryAfter || 15, 15));
    throw err;
  }
  await tx.query("INSERT INTO effects (id) VALUES ($1)", [message.id]);
};

await serve({
  name: "shipping",
  databaseUrl: process.env.DATABASE_URL ?? "",
  natsUrl: process.env.NATS_URL ?? "",
  handlers: { "outbox.order.placed": ship },
});
