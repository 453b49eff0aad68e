"""What relay_inbox 0.15.0 has added. mypy checks the types, and a run checks the rest."""

import inspect
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager
from typing import Any, Protocol

from psycopg import AsyncConnection
from sqlalchemy.ext.asyncio import AsyncSession

import relay_inbox.sqlalchemy
from relay_inbox import Handler, serve
from relay_inbox.sqlalchemy import session_on


class ReleasedServe(Protocol):
    async def __call__(
        self,
        *,
        name: str,
        database_url: str | Callable[[], str | Awaitable[str]],
        nats_url: str,
        handlers: Mapping[str, Handler],
        concurrency: int = 1,
        on_ready: Callable[[], object] | None = None,
    ) -> None: ...


class ReleasedSessionOn(Protocol):
    def __call__(self, tx: AsyncConnection[Any]) -> AbstractAsyncContextManager[AsyncSession]: ...


released_serve: ReleasedServe = serve
released_session_on: ReleasedSessionOn = session_on

assert "session_on" in relay_inbox.sqlalchemy.__all__
present = inspect.signature(serve).parameters
assert present["concurrency"].default == 1
assert present["on_ready"].default is None
