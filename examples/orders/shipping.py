"""A consumer of relay's events in Python: an example to copy from.

    pip install nats-py "psycopg[binary]"
    DATABASE_URL=postgres://... NATS_URL=nats://... python shipping.py

Each event takes effect once, although it can be delivered twice: the transaction of the effect also inserts the event's
id into processed_events, and the message is acked after the commit. Only one message is in flight, which keeps the order.
If the program dies before the commit, nothing has changed, and the event is delivered again. If it dies after the commit,
the next delivery finds the id and is only acked.

The program creates the tables of tables.sql. A failing event is retried each second and blocks those after it. At delivery
ATTEMPTS (20) it moves to inbox_dead, where `relay inbox dead` lists it; this program does not serve `relay inbox retry`.
"""

import asyncio
import json
import os
import signal
from pathlib import Path

import nats
import psycopg
from nats.aio.msg import Msg
from nats.js.api import AckPolicy, ConsumerConfig
from psycopg.types.json import Jsonb

CONSUMER = "shipping-python"
ATTEMPTS = int(os.environ.get("ATTEMPTS", "20"))
TABLES = Path(__file__).with_name("tables.sql").read_bytes()
CLAIM = "INSERT INTO processed_events (consumer, event_id) VALUES (%s, %s) ON CONFLICT DO NOTHING"


async def ship(db: psycopg.AsyncConnection, topic: str, order: dict[str, object]) -> None:
    if topic.endswith("order.placed"):
        await db.execute("INSERT INTO shipments (consumer, order_id) VALUES (%s, %s)", (CONSUMER, order["id"]))
    elif topic.endswith("order.cancelled"):
        await db.execute("DELETE FROM shipments WHERE consumer = %s AND order_id = %s", (CONSUMER, order["id"]))


async def claim(db: psycopg.AsyncConnection, event_id: str) -> bool:
    """Mark the event as processed, and return False for a duplicate."""
    return (await db.execute(CLAIM, (CONSUMER, event_id))).rowcount == 1


async def dead_letter(db: psycopg.AsyncConnection, message: Msg, event_id: str, reason: str) -> None:
    meta = message.metadata
    headers = Jsonb({name: [value] for name, value in (message.headers or {}).items()})
    source = (meta.stream, meta.sequence.stream, message.subject, headers, message.data)
    async with db.transaction():
        if await claim(db, event_id):
            await db.execute(
                """INSERT INTO inbox_dead
                (consumer, event_id, stream, stream_sequence, subject, headers, payload, reason, attempts)
                VALUES (%s, %s, %s, %s, %s, %s, %s, %s, %s)""",
                (CONSUMER, event_id, *source, reason, meta.num_delivered),
            )
    print(f"event {event_id!r} is in inbox_dead: {reason}", flush=True)
    await message.term()


async def handle(db: psycopg.AsyncConnection, message: Msg) -> None:
    meta = message.metadata
    event_id = (message.headers or {}).get("Nats-Msg-Id")
    if not event_id:  # a duplicate could not be recognised
        await dead_letter(db, message, f"{meta.stream} message {meta.sequence.stream}", "no Nats-Msg-Id")
        return
    try:
        async with db.transaction():
            if await claim(db, event_id):
                await ship(db, message.subject, json.loads(message.data))
    except Exception as err:
        if db.broken:
            raise
        if meta.num_delivered >= ATTEMPTS:
            await dead_letter(db, message, event_id, repr(err))
        else:
            print(f"event {event_id!r} failed, trying again: {err!r}", flush=True)
            await message.nak(delay=1)
        return
    await message.ack_sync()  # waits until the server has received the ack


async def main() -> None:
    stop = asyncio.Event()
    for name in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(name, stop.set)
    nc = await nats.connect(os.environ.get("NATS_URL", "nats://127.0.0.1:4222"))
    config = ConsumerConfig(ack_policy=AckPolicy.EXPLICIT, ack_wait=5, max_ack_pending=1)
    stream = os.environ.get("STREAM", "OUTBOX")
    events = await nc.jetstream().pull_subscribe("", durable=CONSUMER, stream=stream, config=config)
    async with await psycopg.AsyncConnection.connect(os.environ["DATABASE_URL"], autocommit=True) as db:
        await db.execute(TABLES)
        while not stop.is_set():  # a lost database connection ends the program: let a supervisor restart it
            try:
                for message in await events.fetch(1, timeout=1):
                    await handle(db, message)
            except nats.errors.TimeoutError:
                pass  # there is no new message
    await nc.close()


if __name__ == "__main__":
    asyncio.run(main())
