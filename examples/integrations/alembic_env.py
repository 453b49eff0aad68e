"""Alembic's env.py for the example's models. It leaves the outbox and the inbox alone."""

from alembic import context
from sqlalchemy import create_engine

from ordering_sqlalchemy import Order, url
from shipping_sqlalchemy import Shipment


def include_name(name: str | None, kind: str, parents: object) -> bool:
    if kind == "table" and name:
        return name not in ("outbox", "processed_events") and not name.startswith("inbox_")
    return (kind, name) != ("schema", "relay_state")


with create_engine(url).connect() as connection:
    context.configure(connection, target_metadata=[Order.metadata, Shipment.metadata], include_name=include_name)
    with context.begin_transaction():
        context.run_migrations()
