"""A handler's unit test. It needs a database with the table shipments, and no NATS.

DATABASE_URL=postgres://... pytest shipping_sqlalchemy_test.py
"""

import asyncio
import json
import os
from uuid import uuid4

from psycopg import AsyncConnection
from relay_inbox import Message

from shipping_sqlalchemy import ship


def test_an_order_is_shipped() -> None:
    order = str(uuid4())
    message = Message(id="1", subject="outbox.order.placed", data=json.dumps({"id": order}).encode())

    async def run() -> None:
        tx = await AsyncConnection.connect(os.environ["DATABASE_URL"])
        async with tx, tx.transaction(force_rollback=True):
            await ship(tx, message)
            shipped = await tx.execute("SELECT FROM shipments WHERE order_id = %s", (order,))
            assert shipped.rowcount == 1

    asyncio.run(run())
