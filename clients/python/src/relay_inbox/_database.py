"""The service's one connection to PostgreSQL, and its transactions."""

import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import psycopg
from psycopg.rows import tuple_row

from ._attempt import Connection, Cursor
from ._errors import AttemptError, describe

_GRACE_SECONDS = 5  # by which PostgreSQL's timeouts exceed the handler's

# The timeouts release the claim of a frozen replica, and the commit must be on disk before the ack.
# A cursor WITH HOLD is evaluated at the commit, so this one makes each commit fail until it is closed.
# Closing it fails in any other transaction, and in a failed one.
_PREPARE = """SET LOCAL idle_in_transaction_session_timeout = {limit}; SET LOCAL statement_timeout = {limit};
    SELECT set_config('synchronous_commit', 'local', true) WHERE current_setting('synchronous_commit') = 'off';
    DECLARE inbox_guard CURSOR WITH HOLD FOR SELECT current_setting('a handler must not commit its transaction')"""


class Database:
    """Connects when it is needed. One task owns it."""

    def __init__(self, parameters: dict[str, Any], timeout: float) -> None:
        self._parameters = parameters
        self._prepare = _PREPARE.format(limit=math.ceil((timeout + _GRACE_SECONDS) * 1000))
        self._connection: Connection | None = None

    async def connect(self) -> Connection:
        if self._connection is None:
            # A pooler can run each transaction in another session, which lacks the prepared statements.
            self._connection = await Connection.connect(
                autocommit=True, prepare_threshold=None, cursor_factory=Cursor, **self._parameters
            )
        return self._connection

    async def close(self) -> None:
        if self._connection is not None:
            await self._connection.close()
            self._connection = None

    async def execute(self, sql: str, *values: object) -> psycopg.AsyncCursor[tuple[Any, ...]]:
        # A handler may have changed the connection's factories.
        cursor = psycopg.AsyncCursor(await self.connect(), row_factory=tuple_row)
        return await cursor.execute(sql, values or None)

    async def row(self, sql: str, *values: object) -> tuple[Any, ...]:
        """Return the first row, or an empty tuple."""
        cursor = await self.execute(sql, *values)
        return await cursor.fetchone() or ()

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[Connection]:
        """Commit to disk, or raise. A commit that PostgreSQL refuses, as for a deferred constraint, is an AttemptError."""
        connection = await self.connect()
        committing = False
        try:
            async with connection.transaction():  # it also forbids the handler's commit() and rollback()
                await self.execute(self._prepare)
                yield connection
                committing = True
                await self.execute("CLOSE inbox_guard")
        except Exception as err:
            refused = committing and not connection.broken
            await self.close()
            if refused:
                raise AttemptError(f"the commit has failed: {describe(err)}") from err
            raise
