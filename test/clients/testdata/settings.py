"""A service in an application that has replaced psycopg's adapters. settings.mts does the same with pg."""

import asyncio
import json
import logging
import os
from datetime import timedelta
from typing import Any

import psycopg
from psycopg.abc import Buffer
from psycopg.adapt import Dumper, Loader
from psycopg.types.json import JsonbDumper


class OwnLoader(Loader):
    def load(self, data: Buffer) -> str:
        return "the application's"


class OwnDumper(Dumper):
    def dump(self, obj: object) -> bytes:
        return b"the application's"


def replace_adapters(adapters: psycopg.adapt.AdaptersMap) -> None:
    adapters.register_dumper(list, JsonbDumper)
    for cls in (str, int, float, bytes):
        adapters.register_dumper(cls, OwnDumper)
    for name in ("text", "bool", "int4", "int8", "float8", "bytea"):
        adapters.register_loader(name, OwnLoader)


replace_adapters(psycopg.adapters)

from relay_inbox import Message, PermanentError, serve  # an application can import it this late

# A list is JSON, which is ASCII, so any encoding can send it.
INSERT = """INSERT INTO effects (id, seen)
    SELECT list ->> 0, concat_ws(' ', list ->> 1, list ->> 2, list ->> 3, pg_client_encoding()) FROM (SELECT %s) v (list)
    RETURNING n"""


async def handle(tx: psycopg.AsyncConnection[Any], message: Message) -> None:
    replace_adapters(tx.adapters)
    cursor = await tx.execute(INSERT, ([message.id, message.subject, message.aggregate_id, message.json()],))
    assert await cursor.fetchone() == ("the application's",)
    if message.json() == "is permanent" and "CURED" not in os.environ:
        raise PermanentError("5 € are missing")


logging.basicConfig(level=logging.INFO)
asyncio.run(
    serve(
        name="shipping",
        database_url=os.environ["DATABASE_URL"],
        nats_url=os.environ["NATS_URL"],
        handlers=dict.fromkeys(os.environ["SUBJECTS"].split(), handle),
        concurrency=json.loads(os.environ.get("CONCURRENCY", "1")),
        prune_older_than=timedelta(days=365),
    )
)
