"""A consumer of relay's events in Python. docs/python-typescript.md explains it.

    pip install ../../clients/python "psycopg[binary]"
    DATABASE_URL=postgres://db1,db2/... NATS_URL=nats://n1,nats://n2,nats://n3 python shipping.py

If NATS needs a login, set NATS_USER and NATS_PASSWORD, and for a private authority NATS_CA. With CONSUMER and STREAM, the
role and the NATS user of docs/production.md suffice.

A failing event is retried each second and blocks those after it, until the cause is fixed or, if you set ATTEMPTS, until
that delivery. An unreadable event becomes a dead letter at once.
"""

import asyncio
import logging
import os
import signal
import ssl
import sys
import time
from pathlib import Path
from uuid import UUID

import psycopg
from relay_inbox import Message, PermanentError, serve

CONSUMER = os.environ.get("CONSUMER", "shipping-python")
DATABASE_URL = os.environ["DATABASE_URL"]


def order_id(message: Message) -> UUID:
    try:
        return UUID(str(message.json()["id"]))
    except (KeyError, TypeError, ValueError) as err:
        raise PermanentError(repr(err)) from err


async def ship(tx: psycopg.AsyncConnection, message: Message) -> None:
    if message.subject.endswith("order.placed"):
        await tx.execute("INSERT INTO shipments (consumer, order_id) VALUES (%s, %s)", (CONSUMER, order_id(message)))
    elif message.subject.endswith("order.cancelled"):
        await tx.execute("DELETE FROM shipments WHERE consumer = %s AND order_id = %s", (CONSUMER, order_id(message)))


async def main() -> None:
    stop = asyncio.Event()
    for name in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(name, stop.set)
    attempts = os.environ.get("ATTEMPTS", "inf")
    authority = os.environ.get("NATS_CA")
    await serve(
        name=CONSUMER,
        database_url=DATABASE_URL,
        nats_url=os.environ.get("NATS_URL", "nats://127.0.0.1:4222"),
        stream=os.environ.get("STREAM", "OUTBOX"),
        handlers={">": ship},  # the whole stream, whatever the prefix of its subjects
        attempts=None if attempts == "inf" else int(attempts),
        nats_options={
            "user": os.environ.get("NATS_USER"),
            "password": os.environ.get("NATS_PASSWORD"),
            "tls": ssl.create_default_context(cafile=authority) if authority else None,
        },
        stop=stop,
    )


def create_shipments() -> None:
    """Stand in for a migration, so that the example runs on an empty database. Your service does not need this."""
    while True:
        try:
            with psycopg.connect(DATABASE_URL, target_session_attrs="read-write", connect_timeout=3) as db:
                if db.execute("SELECT WHERE to_regclass('shipments') IS NULL").rowcount:
                    db.execute(Path(__file__).with_name("tables.sql").read_bytes())
            return
        except psycopg.OperationalError as err:
            print(f"waiting for the database: {err}", flush=True)
            time.sleep(1)
        except (psycopg.errors.InsufficientPrivilege, psycopg.errors.InvalidSchemaName, FileNotFoundError) as err:
            raise SystemExit(f"missing tables: shipments; cannot create them from tables.sql: {err}") from err
        except psycopg.ProgrammingError as err:
            if err.sqlstate:
                raise
            return  # the URL is malformed, which serve says without quoting the password


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, stream=sys.stdout)
    create_shipments()
    asyncio.run(main())
