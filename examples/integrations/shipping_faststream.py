"""An idempotent FastStream consumer of relay's events.

pip install "faststream[nats]" "psycopg[binary]" psycopg-pool
DATABASE_URL=postgres://... NATS_URL=nats://... python shipping_faststream.py
"""

import asyncio
import os

from faststream import AckPolicy, FastStream
from faststream.nats import ConsumerConfig, JStream, NatsBroker, NatsMessage
from psycopg_pool import AsyncConnectionPool

CLAIM = "INSERT INTO processed_events (consumer, event_id) VALUES ('shipping', %s) ON CONFLICT DO NOTHING"

broker = NatsBroker(os.environ["NATS_URL"])
pool = AsyncConnectionPool(os.environ["DATABASE_URL"], open=False, min_size=1)


@broker.subscriber(
    "outbox.order.placed",
    stream=JStream("OUTBOX", declare=False),  # by default FastStream resets the stream's replicas and limits
    durable="shipping",
    pull_sub=True,
    config=ConsumerConfig(max_ack_pending=1),  # one message in flight keeps the order
    ack_policy=AckPolicy.NACK_ON_ERROR,  # by default a failed message is never delivered again
)
async def ship(order: dict[str, int], message: NatsMessage) -> None:
    event_id = message.headers["Nats-Msg-Id"]  # message.message_id differs with each delivery
    async with pool.connection() as db, db.transaction():
        if (await db.execute(CLAIM, (event_id,))).rowcount == 1:
            await db.execute("INSERT INTO shipments (order_id) VALUES (%s)", (order["id"],))


async def main() -> None:
    async with pool:
        await FastStream(broker).run()


if __name__ == "__main__":
    asyncio.run(main())
