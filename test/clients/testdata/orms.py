"""Handlers that write through SQLAlchemy. Each event says what its handler does, as in orms.mts."""

import asyncio
import json
import os
from collections.abc import Awaitable
from contextlib import suppress
from typing import Any

from psycopg import AsyncConnection
from psycopg.rows import dict_row
from relay_inbox import Message, serve
from relay_inbox.sqlalchemy import session_on
from sqlalchemy import insert, literal, select
from sqlalchemy.exc import IntegrityError
from sqlalchemy.ext.asyncio import AsyncConnection as OrmConnection
from sqlalchemy.ext.asyncio import AsyncSession
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

tasks: list[asyncio.Task[None]] = []


class Base(DeclarativeBase):
    pass


class Effect(Base):
    """PostgreSQL refuses to write "refused"."""

    __tablename__ = "effects"
    n: Mapped[int] = mapped_column(primary_key=True)
    id: Mapped[str]
    seen: Mapped[str]


async def play(tx: AsyncConnection[Any], message: Message) -> None:
    written = asyncio.Event()

    async def write(session: AsyncSession, seen: str) -> None:
        session.add(Effect(id=message.id, seen=seen))
        await session.flush()
        written.set()

    async def commit(seen: str = "kept") -> None:
        async with session_on(tx) as session:
            await write(session, seen)

    async def write_and_fail(meanwhile: Awaitable[object]) -> None:
        async with session_on(tx) as session:
            await write(session, "undone")
            await meanwhile
            await write(session, "refused")

    async def use_tx() -> None:
        await written.wait()
        await tx.execute("INSERT INTO effects (id, seen) VALUES (%s, 'kept')", (message.id,))

    match message.id:
        case "commits":
            await commit()
        case "commits and fails":
            await commit()
            await commit("refused")
        case "commits after a rollback":
            async with session_on(tx) as session:
                await session.execute(insert(Effect), [{"id": message.id, "seen": "undone"}] * 2)
                assert [row async for row in await session.stream(select(Effect))]
                await session.rollback()
                await write(session, "kept")
        case "commits beside a rollback":
            await asyncio.gather(write_and_fail(asyncio.sleep(0.05)), commit(), return_exceptions=True)
        case "commits beside an uncaught failure":
            await asyncio.gather(write_and_fail(asyncio.sleep(0.05)), commit())
        case "commits in a savepoint that rolls back":
            async with tx.transaction(force_rollback=True):
                await commit()
        case "writes beside a rollback":
            with suppress(IntegrityError):
                await write_and_fail(commit())
        case "uses tx beside a rollback":
            with suppress(IntegrityError):
                await write_and_fail(asyncio.create_task(use_tx()))
        case "catches an error in a transaction":
            async with session_on(tx) as session:
                with suppress(IntegrityError):
                    await session.execute(insert(Effect).values(id=message.id, seen="refused"))
        case "leaves a transaction open":
            tasks.append(asyncio.create_task(write_and_fail(asyncio.Future())))
            await written.wait()
        case "cancels a session":
            task = asyncio.create_task(write_and_fail(asyncio.Future()))
            await written.wait()
            task.cancel()
            await asyncio.wait([task])
            await commit()
        case "asks for another level":
            async with session_on(tx) as session:
                await session.connection(execution_options={"isolation_level": "SERIALIZABLE"})
        case "nests":
            async with session_on(tx) as session:
                with suppress(IntegrityError):
                    async with session.begin_nested():
                        await write(session, "refused")
                await asyncio.gather(commit("refused"), commit(), return_exceptions=True)
        case "reads after the commit":
            effect = Effect(id=message.id, seen="kept")
            async with session_on(tx) as session, session.begin():
                session.add(effect)
            assert effect.n > 0
        case "uses its bind":
            async with session_on(tx) as session:
                assert isinstance(session.bind, OrmConnection)
                await session.bind.execute(select(literal(1)))
                await session.bind.run_sync(lambda connection: connection.execute(select(literal(1))))
                async with AsyncSession(session.bind) as reader:
                    await write(session, str(await reader.scalar(select(literal("kept")))))
        case "sets a row factory":
            tx.row_factory = dict_row
            async with session_on(tx) as session:
                await write(session, str(await session.scalar(select(literal("kept")))))
        case _:
            async with session_on(tx) as session:
                await write(session, "kept")
                await tx.execute("SELECT pg_advisory_xact_lock_shared(1)")
                (await session.scalars(select(Effect).filter_by(id=message.id))).one()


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
