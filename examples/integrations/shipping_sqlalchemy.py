"""A handler that writes through SQLAlchemy, in the transaction of its event. Copy session_on with its helpers.

pip install ../../clients/python "psycopg[binary]" "sqlalchemy[asyncio]"
DATABASE_URL=postgres://... NATS_URL=nats://... python shipping_sqlalchemy.py
"""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from contextvars import ContextVar
from uuid import UUID

from psycopg import AsyncConnection
from relay_inbox import Message, serve
from sqlalchemy import NullPool
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column


class Borrowed:
    """A handler's connection, whose transaction SQLAlchemy cannot end."""

    def __init__(self, tx: AsyncConnection) -> None:
        self._tx = tx

    def __getattr__(self, name: str) -> object:
        return getattr(self._tx, name)

    async def commit(self) -> None: ...
    async def rollback(self) -> None: ...
    async def close(self) -> None: ...
    def add_notice_handler(self, _: object) -> None: ...  # the connection would keep one for each event


class HandlerSession(AsyncSession):
    async def rollback(self) -> None:
        raise RuntimeError("a rollback would drop the handler's earlier writes, too: use begin_nested")


async def borrow() -> Borrowed:
    return Borrowed(current_tx.get())


current_tx: ContextVar[AsyncConnection] = ContextVar("tx")
engine = create_async_engine("postgresql+psycopg://", async_creator=borrow, poolclass=NullPool, use_native_hstore=False)


@asynccontextmanager
async def session_on(tx: AsyncConnection) -> AsyncIterator[AsyncSession]:
    """Open a session inside a handler's transaction. A call that lacks its await writes nothing, and fails nothing."""
    current_tx.set(tx)
    async with engine.begin() as connection, HandlerSession(connection, join_transaction_mode="create_savepoint") as session:
        yield session
        await session.commit()  # without it, the event would be acked and have no effect


class Base(DeclarativeBase):
    pass


class Shipment(Base):
    __tablename__ = "shipments"
    order_id: Mapped[UUID] = mapped_column(primary_key=True)


async def ship(tx: AsyncConnection, message: Message) -> None:
    async with session_on(tx) as session:
        session.add(Shipment(order_id=UUID(message.json()["id"])))


async def main() -> None:
    await serve(
        name="shipping",
        database_url=os.environ["DATABASE_URL"],
        nats_url=os.environ["NATS_URL"],
        handlers={"outbox.order.placed": ship},
    )


if __name__ == "__main__":
    asyncio.run(main())
