"""A consumer of relay's events in Python: an example to copy from.

    pip install "nats-py>=2.15" "psycopg[binary]"
    DATABASE_URL=postgres://db1,db2/... NATS_URL=nats://n1,nats://n2,nats://n3 python shipping.py

If NATS needs a login, set NATS_USER and NATS_PASSWORD, and for a private authority NATS_CA. With CONSUMER and STREAM, the
role and the NATS user of docs/production.md suffice. docs/any-language.md has that command, and explains each step.

Each event takes effect once, although it can be delivered twice: the transaction of the effect also inserts the event's
id into processed_events, and the message is acked after the commit. Only one message is in flight, which keeps the order.
If the program dies before the commit, nothing has changed, and the event is delivered again. If it dies after the commit,
the next delivery finds the id and is only acked.

The program creates the tables of tables.sql, or expects them if its role may not create tables. It waits for both servers
and reconnects to them for ever, and recreates its JetStream consumer if that is deleted.

A failing event is retried each second and blocks those after it, until the cause is fixed or, if you set ATTEMPTS, until
that delivery. An unreadable event moves to inbox_dead at once. The program serves `relay inbox retry` and `redeliver`.
"""

import asyncio
import json
import math
import os
import signal
import ssl
import time
from importlib.metadata import version
from pathlib import Path
from uuid import UUID

import nats
import psycopg
from nats.aio.msg import Msg
from nats.js import JetStreamContext
from nats.js.api import AckPolicy, ConsumerConfig, ConsumerInfo
from nats.js.errors import NotFoundError
from psycopg.errors import InsufficientPrivilege, InvalidSchemaName, ReadOnlySqlTransaction
from psycopg.types.json import Jsonb

CONSUMER = os.environ.get("CONSUMER", "shipping-python")
STREAM = os.environ.get("STREAM", "OUTBOX")
ATTEMPTS = float(os.environ.get("ATTEMPTS", math.inf))
TABLES = Path(__file__).with_name("tables.sql").read_bytes()
USED_TABLES = ["shipments", "processed_events", "inbox_dead", "inbox_horizons"]
CLAIM = "INSERT INTO processed_events (consumer, event_id) VALUES (%s, %s) ON CONFLICT DO NOTHING"
RENEW = "UPDATE processed_events SET processed_at = now() WHERE consumer = %s AND event_id = %s"


class UnreadableError(Exception):
    """The event itself is wrong, so another attempt would not help."""


def order_id(payload: bytes) -> UUID:
    try:
        return UUID(str(json.loads(payload)["id"]))
    except (KeyError, TypeError, ValueError) as err:
        raise UnreadableError(repr(err)) from err


async def ship(db: psycopg.AsyncConnection, subject: str, payload: bytes) -> None:
    if subject.endswith("order.placed"):
        await db.execute("INSERT INTO shipments (consumer, order_id) VALUES (%s, %s)", (CONSUMER, order_id(payload)))
    elif subject.endswith("order.cancelled"):
        await db.execute("DELETE FROM shipments WHERE consumer = %s AND order_id = %s", (CONSUMER, order_id(payload)))


async def claim(db: psycopg.AsyncConnection, event_id: str) -> bool:
    """Mark the event as processed, and return False for a duplicate."""
    return (await db.execute(CLAIM, (CONSUMER, event_id))).rowcount == 1


def is_outage(db: psycopg.AsyncConnection, err: Exception) -> bool:
    """Tell whether the connection is to blame rather than the event."""
    return db.broken or isinstance(err, ReadOnlySqlTransaction)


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
                # After a replay, a retry of the event's old dead letter would repeat the effect.
                await db.execute("DELETE FROM inbox_dead WHERE consumer = %s AND event_id = %s", (CONSUMER, event_id))
                await ship(db, message.subject, message.data)
            elif "Relay-Repaired" in (message.headers or {}):  # the id must outlive a repair's copy, too
                await db.execute(RENEW, (CONSUMER, event_id))
    except Exception as err:
        if is_outage(db, err):
            raise
        if isinstance(err, UnreadableError) or meta.num_delivered >= ATTEMPTS:
            await dead_letter(db, message, event_id, repr(err))
        else:
            print(f"event {event_id!r} failed, trying again: {err!r}", flush=True)
            await message.nak(delay=1)
        return
    await message.ack_sync()  # waits until the server has received the ack


async def retry_dead_letter(db: psycopg.AsyncConnection) -> bool:
    """Serve the first request for a retry, which is a negative number of attempts. Return False if there is none."""
    async with db.transaction():
        found = await db.execute(
            """SELECT event_id, subject, payload FROM inbox_dead WHERE consumer = %s AND attempts < 0
            ORDER BY stream_sequence LIMIT 1 FOR UPDATE SKIP LOCKED""",
            (CONSUMER,),
        )
        if not (row := await found.fetchone()):
            return False
        event_id, subject, payload = row
        key, where = (CONSUMER, event_id), " WHERE consumer = %s AND event_id = %s"
        try:
            async with db.transaction():  # a savepoint
                await claim(db, event_id)  # a dead letter is claimed already, unless a replay has deleted the ids
                await ship(db, subject, payload)
                await db.execute("SET CONSTRAINTS ALL IMMEDIATE")  # a failure at the commit would keep the request
                await db.execute("DELETE FROM inbox_dead" + where, key)
        except Exception as err:
            if is_outage(db, err):
                raise
            print(f"event {event_id!r} stays in inbox_dead: {err!r}", flush=True)
            failed = "UPDATE inbox_dead SET attempts = -attempts, failed_at = now(), reason = %s"
            await db.execute(failed + where, (repr(err), *key))
    return True


async def ensure_consumer(js: JetStreamContext) -> ConsumerInfo:
    """Create the JetStream consumer if it is missing. One that exists keeps its settings."""
    try:
        info: ConsumerInfo = await js.consumer_info(STREAM, CONSUMER)
    except NotFoundError:
        config = ConsumerConfig(
            name=CONSUMER, durable_name=CONSUMER, ack_policy=AckPolicy.EXPLICIT, ack_wait=5, max_ack_pending=1
        )
        info = await js.add_consumer(STREAM, config)
        print("created the JetStream consumer", flush=True)
    return info


async def register(db: psycopg.AsyncConnection, info: ConsumerInfo) -> None:
    """Tell `relay verify` that a new service has pruned no ids. A service with acks or ids may have pruned some."""
    if info.ack_floor and info.ack_floor.consumer_seq == 0:
        await db.execute(
            """INSERT INTO inbox_horizons (consumer) SELECT %s
            WHERE NOT EXISTS (SELECT FROM processed_events WHERE consumer = %s) ON CONFLICT DO NOTHING""",
            (CONSUMER, CONSUMER),
        )


async def consume(
    db: psycopg.AsyncConnection, js: JetStreamContext, events: JetStreamContext.PullSubscription, stop: asyncio.Event
) -> None:
    next_check = 0.0
    while not stop.is_set():
        if time.monotonic() >= next_check:
            if await retry_dead_letter(db):
                continue
            info = await ensure_consumer(js)  # a fetch from a deleted consumer can look as if there were no message
            await register(db, info)
            next_check = time.monotonic() + 5
        try:
            for message in await events.fetch(1, timeout=1):
                await handle(db, message)
        except asyncio.TimeoutError:
            pass  # there is no new message, or an ack is lost and its event comes again


async def connect_database() -> psycopg.AsyncConnection:
    """Connect to the host that accepts writes. Without these limits, a host that vanishes blocks for many minutes."""
    return await psycopg.AsyncConnection.connect(
        os.environ["DATABASE_URL"],
        autocommit=True,
        target_session_attrs="read-write",
        connect_timeout=3,
        keepalives_idle=5,
        keepalives_interval=1,
        keepalives_count=5,
        tcp_user_timeout=10_000,  # ms; do not combine it with pipeline mode, in which a healthy server can stop reading
    )


async def ensure_tables(db: psycopg.AsyncConnection) -> None:
    """Create the tables. PostgreSQL refuses that to a role that may create none, even if a migration has created them."""
    try:
        await db.execute(TABLES)
    except (InsufficientPrivilege, InvalidSchemaName) as err:  # the second: the role may use no schema of its search_path
        found = await db.execute("SELECT name FROM unnest(%s::text[]) name WHERE to_regclass(name) IS NULL", (USED_TABLES,))
        missing = ", ".join(name for (name,) in await found.fetchall())
        if missing:
            raise SystemExit(f"missing tables: {missing}; this role cannot create them from tables.sql: {err}") from err


def private_authority() -> ssl.SSLContext | None:
    """Trust the certificates in NATS_CA. Without that file, the client trusts the system's authorities."""
    path = os.environ.get("NATS_CA")
    return ssl.create_default_context(cafile=path) if path else None


def check_client() -> None:
    """Refuse a client that drops all headers of a message, including the event's id, if one of them is not ASCII."""
    installed = version("nats-py")
    if [int(part) for part in installed.split(".")[:2]] < [2, 15]:
        raise SystemExit(f"nats-py {installed} cannot read a header that is not ASCII: install 2.15 or later")


async def main() -> None:
    check_client()
    servers = os.environ.get("NATS_URL", "nats://127.0.0.1:4222").split(",")
    # By default the client needs six minutes to notice a silent server, and stops reconnecting after 60 attempts.
    nc = await nats.connect(
        servers,
        user=os.environ.get("NATS_USER"),
        password=os.environ.get("NATS_PASSWORD"),
        tls=private_authority(),
        ping_interval=3,
        max_reconnect_attempts=-1,
    )
    js = nc.jetstream()
    events = await js.pull_subscribe_bind(CONSUMER, STREAM)  # the consumer need not exist yet
    stop = asyncio.Event()
    for name in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(name, stop.set)
    has_tables = False
    while not stop.is_set():
        try:
            async with await connect_database() as db:
                if not has_tables:  # only once: a table that is dropped later must not come back empty
                    await ensure_tables(db)
                    has_tables = True
                await consume(db, js, events, stop)
        except (psycopg.Error, nats.errors.Error) as err:
            if nc.is_closed:  # for good, for example after a new password
                raise
            print(f"cannot consume, reconnecting: {err}", flush=True)
            await asyncio.sleep(1)
    await nc.close()


if __name__ == "__main__":
    asyncio.run(main())
