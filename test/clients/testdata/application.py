"""A service in an application that instruments psycopg. Each event says what its handler does."""

import asyncio
import json
import os
from contextlib import AsyncExitStack, suppress
from typing import Any

import psycopg
from opentelemetry.instrumentation.psycopg import PsycopgInstrumentor
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import ConsoleSpanExporter, SimpleSpanProcessor
from psycopg.rows import dict_row
from relay_inbox import Message, PermanentError, serve

INSERT = "INSERT INTO effects (id) VALUES (%s)"
open_blocks = AsyncExitStack()


async def divide(tx: psycopg.AsyncConnection[Any]) -> None:
    await tx.execute("SELECT 1/0")


async def play(tx: psycopg.AsyncConnection[Any], message: Message) -> None:
    await tx.execute(INSERT, (message.id,))
    match message.id:
        case "fails":
            await divide(tx)
        case "catches the error":
            with suppress(psycopg.Error):
                await divide(tx)
        case "hides the error":
            try:
                await divide(tx)
            finally:
                await tx.execute("SELECT 1")
        case "wraps the error":
            raise PermanentError from ZeroDivisionError("division by zero")
        case "forgets an await":
            _ = tx.cursor().execute(INSERT, (message.id,))
        case "forgets the await of many":
            _ = tx.cursor().executemany(INSERT, [(message.id,)])
        case "leaves a pipeline open":
            await open_blocks.enter_async_context(tx.pipeline())
        case "leaves a savepoint open":
            await open_blocks.enter_async_context(tx.transaction())
        case "ends its blocks":
            async with tx.pipeline(), tx.transaction():
                await tx.execute("SELECT 1")
                raise psycopg.Rollback
        case "hangs":
            await asyncio.Future()
        case "calls commit":
            await tx.commit()
        case "calls rollback":
            await tx.rollback()
        case "sets a row factory":
            tx.row_factory = dict_row
        case "uses the row factory":
            assert await (await tx.execute("SELECT 42 AS price")).fetchone() == {"price": 42}


provider = TracerProvider()
exporter = ConsoleSpanExporter(formatter=lambda span: f"span {span.name} {INSERT in span.to_json()}\n")
provider.add_span_processor(SimpleSpanProcessor(exporter))
PsycopgInstrumentor().instrument(tracer_provider=provider)
asyncio.run(
    serve(
        name="shipping",
        database_url=os.environ["DATABASE_URL"],
        nats_url=os.environ["NATS_URL"],
        handlers={"outbox.order.placed": play},
        attempts=1,
        **json.loads(os.environ.get("OPTIONS", "{}")),
    )
)
