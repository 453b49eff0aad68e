"""Writes an order and its event in one transaction of SQLAlchemy. It needs "sqlalchemy[asyncio]" and "psycopg[binary]"."""

import os
from uuid import UUID, uuid4

from sqlalchemy import column, insert, make_url, table
from sqlalchemy.dialects.postgresql import JSONB
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

url = make_url(os.environ["DATABASE_URL"]).set(drivername="postgresql+psycopg")
engine = create_async_engine(url)

# This is no model, so neither Alembic nor drop_all takes the table for one of the application's.
outbox = table("outbox", column("topic"), column("aggregate_id"), column("payload", JSONB))


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id: Mapped[UUID] = mapped_column(primary_key=True)
    customer: Mapped[str | None]


async def emit(session: AsyncSession, topic: str, aggregate: str, payload: object) -> None:
    await session.execute(insert(outbox).values(topic=topic, aggregate_id=aggregate, payload=payload))


async def place(customer: str) -> UUID:
    key = uuid4()
    async with AsyncSession(engine) as session, session.begin():
        session.add(Order(id=key, customer=customer))
        await emit(session, "order.placed", f"order-{key}", {"id": str(key)})
    return key
