"""A service under a tracer that returns a proxy for each connection, and prints the statements that pass through it."""

import asyncio
import os
from typing import Any

import psycopg
from relay_inbox import Message, serve


class Proxy:
    """Stands for a connection, and offers it under the name that the proxies of wrapt use."""

    __wrapped__: psycopg.AsyncConnection[Any]

    def __init__(self, connection: psycopg.AsyncConnection[Any]) -> None:
        self.__dict__["__wrapped__"] = connection

    def __getattr__(self, name: str) -> Any:
        return getattr(self.__wrapped__, name)

    def __setattr__(self, name: str, value: object) -> None:
        setattr(self.__wrapped__, name, value)

    async def execute(self, query: Any, *args: Any, **kwargs: Any) -> Any:
        print("span", query, flush=True)
        return await self.__wrapped__.execute(query, *args, **kwargs)


def instrument() -> None:
    connect = vars(psycopg.AsyncConnection)["connect"].__func__

    async def connect_with_proxy(cls: type, /, *args: Any, **kwargs: Any) -> Proxy:
        return Proxy(await connect(cls, *args, **kwargs))

    psycopg.AsyncConnection.connect = classmethod(connect_with_proxy)  # type: ignore[assignment]


async def handle(tx: psycopg.AsyncConnection[Any], message: Message) -> None:
    await tx.execute("INSERT INTO effects (id) VALUES (%s)", (message.id,))


instrument()
asyncio.run(
    serve(
        name="shipping",
        database_url=os.environ["DATABASE_URL"],
        nats_url=os.environ["NATS_URL"],
        handlers={"outbox.order.placed": handle},
    )
)
