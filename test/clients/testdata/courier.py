"""A service that waits for an API with the manual's recipe; courier.mts does the same."""

import asyncio
import logging
import os
import urllib.error
import urllib.request
from typing import Any

from psycopg import AsyncConnection
from relay_inbox import Message, serve


class CourierUnavailable(Exception):
    def __init__(self, retry_after: int) -> None:
        super().__init__("the courier is unavailable")
        self.retry_after = retry_after


async def book_courier(message: Message) -> None:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        response = await asyncio.to_thread(opener.open, f"{os.environ['COURIER_URL']}/{message.id}")
    except urllib.error.HTTPError as err:
        raise CourierUnavailable(int(err.headers["Retry-After"])) from err
    response.close()


async def ship(tx: AsyncConnection[Any], message: Message) -> None:
    try:
        await book_courier(message)
    except CourierUnavailable as err:
        await asyncio.sleep(min(err.retry_after or 15, 15))
        raise
    await tx.execute("INSERT INTO effects (id) VALUES (%s)", (message.id,))


async def main() -> None:
    await serve(
        name="shipping",
        database_url=os.environ["DATABASE_URL"],
        nats_url=os.environ["NATS_URL"],
        handlers={"outbox.order.placed": ship},
    )


logging.basicConfig(level=logging.INFO)
asyncio.run(main())
