"""A handler that validates its event with Pydantic, and writes through SQLAlchemy in the event's transaction.

pip install ../../clients/python "psycopg[binary]" "sqlalchemy[asyncio]" pydantic
DATABASE_URL=postgres://... NATS_URL=nats://... python shipping_sqlalchemy.py
"""

import asyncio
import os
from uuid import UUID

from psycopg import AsyncConnection
from pydantic import BaseModel, ValidationError
from relay_inbox import Message, PermanentError, serve
from relay_inbox.sqlalchemy import session_on
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column


class Base(DeclarativeBase):
    pass


class Shipment(Base):
    __tablename__ = "shipments"
    order_id: Mapped[UUID] = mapped_column(primary_key=True)


class OrderPlaced(BaseModel):
    id: UUID


async def ship(tx: AsyncConnection, message: Message) -> None:
    try:
        order = OrderPlaced.model_validate_json(message.data)
    except ValidationError as err:
        raise PermanentError("the event is no order") from err  # another attempt would not help
    async with session_on(tx) as session:
        session.add(Shipment(order_id=order.id))


async def main() -> None:
    await serve(
        name="shipping",
        database_url=os.environ["DATABASE_URL"],
        nats_url=os.environ["NATS_URL"],
        handlers={"outbox.order.placed": ship},
    )


if __name__ == "__main__":
    asyncio.run(main())
