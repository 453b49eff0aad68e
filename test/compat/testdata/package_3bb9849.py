"""What relay_inbox 0.14.0 has offered. mypy checks the types, and a run checks the rest."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Mapping
from datetime import datetime, timedelta
from typing import Any, Protocol

from psycopg import AsyncConnection

import relay_inbox
from relay_inbox import Handler, Message, PermanentError, SetupError, serve

ReleasedHandler = Callable[[AsyncConnection[Any], Message], Awaitable[object]]


class ReleasedServe(Protocol):
    async def __call__(
        self,
        *,
        name: str,
        database_url: str,
        nats_url: str,
        handlers: Mapping[str, ReleasedHandler],
        stream: str = "OUTBOX",
        attempts: int | None = 600,
        timeout: float = 30,
        start_time: datetime | None = None,
        prune_older_than: timedelta | None = None,
        nats_options: Mapping[str, Any] | None = None,
        stop: asyncio.Event | None = None,
    ) -> None: ...


def as_handler(released: ReleasedHandler) -> Handler:
    return released


def fields_of(m: Message) -> tuple[str, str, bytes, Mapping[str, str], str | None, Any]:
    return m.id, m.subject, m.data, m.headers, m.aggregate_id, m.json()


assert {"Handler", "Message", "PermanentError", "SetupError", "serve"} <= set(relay_inbox.__all__)
assert isinstance(PermanentError("why"), Exception)
assert isinstance(SetupError("why"), Exception)

released_serve: ReleasedServe = serve
present = inspect.signature(serve).parameters
for name, released in inspect.signature(ReleasedServe.__call__).parameters.items():
    if released.default is not released.empty:
        assert present[name].default == released.default, f"the default of {name} has changed"

headers = {"Relay-Aggregate-Id": "a"}
assert fields_of(Message(id="1", subject="s", data=b"2")) == ("1", "s", b"2", {}, None, 2)
assert fields_of(Message(id="1", subject="s", data=b"2", headers=headers)) == ("1", "s", b"2", headers, "a", 2)
