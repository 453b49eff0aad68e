"""A loop's connection to PostgreSQL, its transactions, and the deadline of the package's own statements."""

import asyncio
import math
import secrets
import socket
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

import psycopg
from psycopg.errors import InvalidParameterValue, UndefinedObject
from psycopg.pq import TransactionStatus

from . import _adapters
from ._adapters import Cursor, Values
from ._connection import Connection
from ._errors import AttemptError, describe
from ._login import Login

_Row = tuple[Any, ...]

_DEADLINE_SECONDS = 12  # a proxy or a pooler keeps TCP alive in front of a silent server
_IDLE_SECONDS = 5
_GRACE_SECONDS = 5  # by which PostgreSQL's timeouts exceed those of the client

# The commit must be on disk before the ack.
_DURABLE = "SELECT set_config('synchronous_commit', 'local', true) WHERE current_setting('synchronous_commit') = 'off'"
# A cursor WITH HOLD is evaluated at the commit, so this one makes each commit fail until it is closed.
# Closing it fails in any other transaction, and in a failed one.
_GUARD = "DECLARE inbox_guard CURSOR WITH HOLD FOR SELECT current_setting('a handler must not commit its transaction')"
# If the role's default isolation level were stricter, the loops could fail each other's statements.
_READ_COMMITTED = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED"


class OutOfTurnError(Exception):
    """The error of a statement whose event must wait, behind its aggregate's queue or for a row that another loop has.

    No handler has run, so the transaction is rolled back and its connection kept.
    """


class Database:
    """A loop's connection to PostgreSQL, which is opened when it is needed. One loop owns it."""

    def __init__(self, login: Login, timeout: float) -> None:
        self._login = login
        self._timeout = timeout
        self._connection: Connection | None = None
        self._can_watch_client = False
        self._used_at = 0.0
        # A commit that waits for a synchronous standby outlives a hang-up. It holds this lock, and the next connection
        # waits for the lock, so a loop leaves at most one session behind.
        self._lock_commits = f"SELECT pg_advisory_xact_lock({secrets.randbits(63)})"

    def is_idle(self) -> bool:
        return time.monotonic() - self._used_at > _IDLE_SECONDS

    async def connect(self) -> Connection:
        if self._connection is None:
            self._connection = await self._login.connect()
            self._can_watch_client = await _can_watch_client(self._connection)
            await self.execute(self._lock_commits)
        return self._connection

    async def close(self) -> None:
        if self._connection is not None:
            await self._connection.close()
            self._connection = None

    @asynccontextmanager
    async def transaction(self, opening: str = "SELECT", **values: object) -> AsyncIterator[tuple[Connection, _Row]]:
        """Run the block in a transaction for a handler, and commit it.

        A commit that PostgreSQL refuses, as for a deferred constraint, is an AttemptError.

        The opening query is sent with BEGIN, so it costs no round trip. The block gets its first row, as from `row`.
        Its values are quoted into the text, and can appear in the server's log.
        """
        connection = await self.connect()
        begin = f"BEGIN; {self._limits(self._timeout)}; {_DURABLE}; {_GUARD}"
        try:
            cursor = await _send(connection, f"{begin}; {opening}", values, quote=True)
            row = await cursor.fetchone() or ()
            yield connection, row
            await self._commit_effect(connection)
        except OutOfTurnError:
            await _send(connection, "ROLLBACK")
            raise
        except BaseException:
            await self.close()  # unlike a ROLLBACK, this waits for no statement that the handler has left running
            raise

    @asynccontextmanager
    async def bookkeeping(self, *, commit: bool = True) -> AsyncIterator[None]:
        """Run the block in a transaction for the package's own statements, whose commit waits for the disk."""
        connection = await self.connect()
        try:
            await _send(connection, f"BEGIN; {_READ_COMMITTED}; {self._limits(_DEADLINE_SECONDS)}; {_DURABLE}")
            yield
            await _send(connection, self._commit() if commit else "ROLLBACK")
        except OutOfTurnError:
            await _send(connection, "ROLLBACK")
            raise
        except BaseException:
            await self.close()
            raise

    async def execute(self, sql: str, *values: object, **named: object) -> Cursor:
        """Run a statement in the open transaction, or else in one of its own.

        That takes one round trip, because psycopg then quotes the values into the text. The server can log that text,
        so a payload belongs in an open transaction, where only unencodable text makes psycopg quote the values.
        """
        connection = await self.connect()
        if connection.pgconn.transaction_status != TransactionStatus.IDLE:
            return await _send(connection, sql, values or named)
        settings = f"{_READ_COMMITTED}; {self._limits(_DEADLINE_SECONDS)}"
        cursor = await _send(connection, f"{settings}; {sql}", values or named, quote=True)
        self._used_at = time.monotonic()
        return cursor

    async def row(self, sql: str, *values: object, **named: object) -> _Row:
        """Run a statement, and return its first row, or an empty tuple."""
        cursor = await self.execute(sql, *values, **named)
        return await cursor.fetchone() or ()

    def decode(self, data: bytes) -> str:
        """Decode a column that was selected with `as_bytes` into text, using the latest statement's connection, which
        must still be open.
        """
        assert self._connection is not None
        return _adapters.decode(self._connection, data)

    async def execute_without_deadline(self, sql: str) -> None:
        connection = await self.connect()
        await connection.execute(f"SET LOCAL statement_timeout TO DEFAULT; {sql}")

    async def _commit_effect(self, connection: Connection) -> None:
        try:
            await _send(connection, f"CLOSE inbox_guard; {self._commit()}")
        except psycopg.Error as err:
            if connection.broken:
                raise
            raise AttemptError(f"the commit has failed: {describe(err)}") from err

    def _commit(self) -> str:
        """Return the SQL that commits a transaction, even if the client hangs up meanwhile.

        A slow deferred trigger thus runs to its end, and the next attempt finds a duplicate.
        """
        return f"{self._lock_commits}; {self._watch_client(0)} COMMIT"

    def _limits(self, seconds: float) -> str:
        """Return the SQL that sets a transaction's timeouts on the server.

        They release the locks of a frozen replica.
        """
        limit = math.ceil((seconds + _GRACE_SECONDS) * 1000)
        return (
            f"{self._watch_client(1000)} "
            f"SET LOCAL idle_in_transaction_session_timeout = {limit}; SET LOCAL statement_timeout = {limit}"
        )

    def _watch_client(self, milliseconds: int) -> str:
        """Return the SQL that sets how often PostgreSQL checks for a lost client, or "" if it cannot.

        Without that check, a session that waits for a lock does not notice a hang-up.
        """
        return f"SET LOCAL client_connection_check_interval = {milliseconds};" if self._can_watch_client else ""


async def _can_watch_client(connection: Connection) -> bool:
    """Tell whether PostgreSQL accepts client_connection_check_interval."""
    try:
        await _send(connection, "SELECT set_config('client_connection_check_interval', '1000', true)")
    except (InvalidParameterValue, UndefinedObject):  # on Windows, and before PostgreSQL 14
        return False
    return True


async def _send(connection: Connection, sql: str, values: Values = (), *, quote: bool = False) -> Cursor:
    """Send SQL and return the result of its last statement, or hang up and raise at the deadline.

    It never cancels: that would end a commit's wait for the synchronous standby, and report a success. With quote, the
    values become part of the text, because PostgreSQL binds them only for a single statement.
    """
    is_late = False

    def hang_up() -> None:
        nonlocal is_late
        is_late = True
        with suppress(OSError, psycopg.Error), socket.socket(fileno=socket.dup(connection.fileno())) as copy:
            copy.shutdown(socket.SHUT_RDWR)

    deadline = asyncio.get_running_loop().call_later(_DEADLINE_SECONDS, hang_up)
    try:
        cursor = await _adapters.execute(connection, sql, values, quote=quote)
    except psycopg.Error:
        if not is_late:
            raise
    finally:
        deadline.cancel()
    if is_late:
        raise TimeoutError(
            f"PostgreSQL has not answered for {_DEADLINE_SECONDS} s: "
            "it is away, or waits for a lock, a deferred trigger, a synchronous standby or a pooler's free session"
        )
    return await cursor.set_result(-1)
