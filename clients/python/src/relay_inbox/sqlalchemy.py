"""Presents a handler's transaction as a session of SQLAlchemy. It needs `sqlalchemy[asyncio]`."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any
from weakref import WeakKeyDictionary

from psycopg import AsyncConnection
from psycopg.rows import tuple_row
from sqlalchemy import NullPool
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

from ._connection import must_finish
from ._savepoints import sender

__all__ = ["session_on"]

_tx: ContextVar[AsyncConnection[Any]] = ContextVar("tx")
_turns: WeakKeyDictionary[AsyncConnection[Any], asyncio.Lock] = WeakKeyDictionary()
# The sessions inside another one's block take turns among themselves, because that block may be waiting for them.
_inner_turn: ContextVar[asyncio.Lock] = ContextVar("turn")


@asynccontextmanager
async def session_on(tx: AsyncConnection[Any]) -> AsyncIterator[AsyncSession]:
    """Open an AsyncSession of SQLAlchemy whose statements run in tx, the handler's transaction.

    It commits at the end of the block, or rolls back at an error. Its transactions are savepoints, and the sessions of
    concurrent tasks take turns. The attempt fails if a session stays open, or rolls back a statement from outside it.
    Objects keep their attributes after a commit.

    session.bind is a connection. A second session on it shares this one's transaction, and no check notices if one
    undoes the other's writes. Call session_on(tx) again instead.
    """
    turn = _inner_turn.get(None) or _turns.setdefault(tx, asyncio.Lock())
    with must_finish(), _setting(_tx, tx), _setting(_inner_turn, asyncio.Lock()):
        async with (
            turn,
            _engine.begin() as connection,
            AsyncSession(connection, join_transaction_mode="create_savepoint", expire_on_commit=False) as session,
        ):
            yield session
            await session.commit()


class _BorrowedConnection:
    """A handler's connection, whose transaction SQLAlchemy cannot end."""

    def __init__(self, tx: AsyncConnection[Any]) -> None:
        self._tx = tx

    def __getattr__(self, name: str) -> Any:
        return getattr(self._tx, name)

    def cursor(self, *args: Any, **kwargs: Any) -> "_BorrowedCursor":
        kwargs.setdefault("row_factory", tuple_row)  # a handler may have changed that of the connection
        return _BorrowedCursor(self._tx.cursor(*args, **kwargs), self)

    async def commit(self) -> None: ...
    async def rollback(self) -> None: ...
    async def close(self) -> None: ...
    def add_notice_handler(self, _: object) -> None: ...  # the connection would keep one for each event


class _BorrowedCursor:
    """A cursor that names its borrowed connection as the sender of its statements."""

    _SENDING = frozenset({"executemany", "fetchone", "fetchmany", "fetchall", "close"})

    def __init__(self, cursor: Any, connection: _BorrowedConnection) -> None:
        self._cursor = cursor
        self._connection = connection

    def __getattr__(self, name: str) -> Any:
        attribute = getattr(self._cursor, name)
        return partial(self._send, attribute) if name in self._SENDING else attribute

    async def __aenter__(self) -> Any:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def execute(self, query: str, *args: Any, **kwargs: Any) -> Any:
        result = await self._send(self._cursor.execute, query, *args, **kwargs)
        if query.startswith("ROLLBACK TO SAVEPOINT sa_"):
            # SQLAlchemy leaves that savepoint behind, where it would hide an outer session's of the same name.
            await self._send(self._cursor.execute, query.replace("ROLLBACK TO", "RELEASE"))
        return result

    async def _send(self, method: Any, *args: Any, **kwargs: Any) -> Any:
        with _setting(sender, self._connection):
            return await method(*args, **kwargs)


@contextmanager
def _setting(variable: ContextVar[Any], value: object) -> Iterator[None]:
    token = variable.set(value)
    try:
        yield
    finally:
        variable.reset(token)


async def _borrow() -> _BorrowedConnection:
    return _BorrowedConnection(_tx.get())


# One engine serves all attempts, because it has the cache of compiled statements.
_engine = create_async_engine(
    "postgresql+psycopg://", async_creator=_borrow, poolclass=NullPool, use_native_hstore=False
)
