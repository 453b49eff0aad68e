"""An idempotent FastStream consumer of relay's events.

pip install "faststream[nats]" "nats-py>=2.17" "psycopg[binary]" psycopg-pool
DATABASE_URL=postgres://... NATS_URL=nats://... python shipping_faststream.py

NATS_URL can list several servers, each as tls://USER:PASSWORD@HOST. NATS_CA names the certificate of a private authority.
"""

import asyncio
import os
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import nats.errors
from faststream import AckPolicy, FastStream
from faststream.nats import ConsumerConfig, JStream, NatsBroker, NatsMessage
from faststream.security import BaseSecurity
from nats.js.errors import NotFoundError
from psycopg import AsyncConnection
from psycopg_pool import AsyncConnectionPool

CLAIM = "INSERT INTO processed_events (consumer, event_id) VALUES ('shipping', %s) ON CONFLICT DO NOTHING"
RENEW = "UPDATE processed_events SET processed_at = now() WHERE consumer = 'shipping' AND event_id = %s"
# A duplicate's first commit may not have reached the synchronous standby, and only a commit with WAL waits for that.
REQUIRE_STANDBY = """DO $$BEGIN IF current_setting('synchronous_standby_names') <> '' THEN
    PERFORM pg_logical_emit_message(true, '', ''); RAISE insufficient_privilege; END IF;
    EXCEPTION WHEN insufficient_privilege THEN END$$"""
# The timeout releases the claim of a frozen replica, and the commit must be on disk before the ack.
# The cursor makes each commit fail until it is closed, and closing it fails once a statement has failed.
PREPARE = """SET LOCAL idle_in_transaction_session_timeout = '30s';
    SELECT set_config('synchronous_commit', 'local', true) WHERE current_setting('synchronous_commit') = 'off';
    DECLARE inbox_guard CURSOR WITH HOLD FOR SELECT current_setting('a handler must not commit its transaction')"""
SUBJECT = "outbox.order.placed"
# One message in flight keeps the order.
CONSUMER = ConsumerConfig(name="shipping", durable_name="shipping", filter_subject=SUBJECT, max_ack_pending=1)


class Connection(AsyncConnection):
    async def cancel_safe(self, *, timeout: float = 30) -> None:
        """Send no cancel request at a stop: a cancelled COMMIT no longer waits for the synchronous standby."""


authority = os.environ.get("NATS_CA")
security = BaseSecurity(ssl_context=ssl.create_default_context(cafile=authority)) if authority else None
broker = NatsBroker(os.environ["NATS_URL"].split(","), security=security)
pool = AsyncConnectionPool(os.environ["DATABASE_URL"], connection_class=Connection, open=False, min_size=1)


@asynccontextmanager
async def transaction() -> AsyncIterator[AsyncConnection]:
    """Commit to disk, or raise. psycopg alone reports success if the handler has caught a statement's error."""
    async with pool.connection() as db:  # commits at its end
        await db.execute(PREPARE, prepare=False)
        yield db
        await db.execute("CLOSE inbox_guard")


@broker.subscriber(
    SUBJECT,
    stream=JStream("OUTBOX", declare=False),  # by default FastStream resets the stream's replicas and limits
    durable="shipping",
    pull_sub=True,
    config=CONSUMER,
    ack_policy=AckPolicy.NACK_ON_ERROR,  # by default a failed message is never delivered again
)
async def ship(order: dict[str, str], message: NatsMessage) -> None:
    event_id = message.headers["Nats-Msg-Id"]  # message.message_id differs with each delivery
    async with transaction() as db:
        if (await db.execute(CLAIM, (event_id,))).rowcount == 1:
            await db.execute("INSERT INTO shipments (order_id) VALUES (%s)", (order["id"],))
            return
        await db.execute(REQUIRE_STANDBY)
        if "Relay-Repaired" in message.headers:  # the id must outlive a repair's copy, too
            await db.execute(RENEW, (event_id,))


async def ensure_consumer() -> None:
    js = broker.connection.jetstream()
    try:
        await js.consumer_info("OUTBOX", "shipping")
    except NotFoundError:
        await js.add_consumer("OUTBOX", CONSUMER)


async def keep_consumer() -> None:
    """Recreate the JetStream consumer if it is deleted. FastStream would keep fetching from it, without an error."""
    while True:
        await asyncio.sleep(5)
        try:
            await ensure_consumer()
        except nats.errors.Error as err:
            print(f"cannot check the JetStream consumer: {err}", flush=True)


async def main() -> None:
    async with pool:
        await broker.connect()
        keeper = asyncio.create_task(keep_consumer())
        await FastStream(broker).run()
        keeper.cancel()


if __name__ == "__main__":
    asyncio.run(main())
