"""A producer of events in Python: an example to copy from. It places one order and prints its id.

    pip install "psycopg[binary]"
    relay setup
    DATABASE_URL=postgres://... python order.py ann 1250

The order and its event commit together, or neither does.
The program creates the tables of tables.sql, or expects the table orders if its role may not create tables.
"""

import os
import sys
import uuid
from pathlib import Path

import psycopg
from psycopg.errors import InsufficientPrivilege, InvalidSchemaName
from psycopg.pq import TransactionStatus
from psycopg.types.json import Jsonb


def emit(db: psycopg.Connection, topic: str, aggregate_id: str, payload: object, headers: dict[str, str]) -> None:
    """Write an event in the caller's transaction."""
    if db.info.transaction_status == TransactionStatus.IDLE:
        raise RuntimeError("write the event in the transaction of the data that it describes")
    db.execute(
        "INSERT INTO outbox (topic, aggregate_id, payload, headers) VALUES (%s, %s, %s, %s)",
        (topic, aggregate_id, Jsonb(payload), Jsonb(headers)),
    )


def place(db: psycopg.Connection, customer: str, cents: int, headers: dict[str, str]) -> str:
    order_id = str(uuid.uuid4())
    with db.transaction():
        db.execute("INSERT INTO orders (id, customer, cents) VALUES (%s, %s, %s)", (order_id, customer, cents))
        emit(db, "order.placed", order_id, {"id": order_id, "customer": customer, "cents": cents}, headers)
    return order_id


def ensure_tables(db: psycopg.Connection) -> None:
    """Create the tables. PostgreSQL refuses that to a role that may create none, even if a migration has created them."""
    try:
        db.execute(Path(__file__).with_name("tables.sql").read_bytes())
    except (InsufficientPrivilege, InvalidSchemaName) as err:  # the second: the role may use no schema of its search_path
        if db.execute("SELECT WHERE to_regclass('orders') IS NULL").rowcount == 1:
            sys.exit(f"missing tables: orders; this role cannot create them from tables.sql: {err}")


def main() -> None:
    if len(sys.argv) != 3 or not sys.argv[2].isdecimal():
        sys.exit("usage: python order.py CUSTOMER CENTS")
    headers: dict[str, str] = {}
    if parent := os.environ.get("TRACEPARENT"):  # in a service: opentelemetry.propagate.inject(headers)
        headers["traceparent"] = parent
    with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as db:
        ensure_tables(db)
        print(place(db, sys.argv[1], int(sys.argv[2]), headers))


if __name__ == "__main__":
    main()
