"""The connection that a handler gets as tx, which keeps its writes inside its transaction."""

import asyncio
import logging
from collections.abc import AsyncIterator, Coroutine, Iterator
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any

import psycopg
from psycopg.pq import TransactionStatus

from ._savepoints import Savepoints

log = logging.getLogger("relay_inbox")


@dataclass
class Attempt:
    """What the connection has seen of one call of a handler."""

    event_id: str
    ended: bool = False
    refused: bool = False  # whether a statement was refused
    unfinished: int = 0  # the number of running statements, open savepoints and open sessions
    waiting: asyncio.Task[Any] | None = None  # the task that waits for PostgreSQL
    aborted_by: psycopg.Error | None = None  # what has failed or ended the transaction; later errors can hide it
    savepoints: Savepoints = field(default_factory=Savepoints)


# Each task that a handler starts inherits this, so the connection can tell whose statement it gets.
current_attempt: ContextVar[Attempt | None] = ContextVar("attempt", default=None)


def _counted(statement: Coroutine[Any, Any, Any]) -> Coroutine[Any, Any, Any]:
    """Wrap a statement's coroutine so that the current attempt counts it as unfinished until it has run.

    One that lacks its await never runs, and its event must not be acked.
    """
    attempt = current_attempt.get()
    if attempt is None:
        return statement

    async def run() -> Any:
        try:
            return await statement
        finally:
            attempt.unfinished -= 1

    attempt.unfinished += 1
    return run()


@contextmanager
def must_finish() -> Iterator[None]:
    """Fail the attempt if its handler returns during this block."""
    attempt = current_attempt.get()
    if attempt is not None:
        attempt.unfinished += 1
    try:
        yield
    finally:
        if attempt is not None:
            attempt.unfinished -= 1


def _follow(query: object) -> None:
    """Pass a statement that has succeeded to the current attempt's record of savepoints."""
    attempt = current_attempt.get()
    if attempt is not None and isinstance(query, str):
        attempt.savepoints.follow(query)


def _guarded(factory: Any) -> Any:
    """Return a subclass of a cursor class that counts unfinished statements and follows savepoints.

    The guards must be outermost: beneath an instrumentation's `async def`, they would run only once that is awaited.
    """
    if not isinstance(factory, type) or "_has_guards" in vars(factory):
        return factory

    class GuardedCursor(factory):  # type: ignore[misc]
        _has_guards = True

        def execute(self, query: Any, *args: Any, **kwargs: Any) -> Any:
            execute = super().execute

            async def run() -> Any:
                result = await execute(query, *args, **kwargs)
                _follow(query)
                return result

            return _counted(run())

        def executemany(self, *args: Any, **kwargs: Any) -> Any:
            return _counted(super().executemany(*args, **kwargs))

    return GuardedCursor


class Connection(psycopg.AsyncConnection[Any]):
    """The connection that a handler gets as tx, which refuses statements outside the handler's transaction."""

    @property
    def cursor_factory(self) -> Any:
        return self._cursor_factory

    @cursor_factory.setter
    def cursor_factory(self, factory: Any) -> None:
        self._cursor_factory = _guarded(factory)

    def execute(self, *args: Any, **kwargs: Any) -> Any:
        return _counted(super().execute(*args, **kwargs))

    async def commit(self) -> None:
        raise psycopg.ProgrammingError("a handler must not commit its transaction: return instead")

    async def rollback(self) -> None:
        raise psycopg.ProgrammingError("a handler must not roll back its transaction: raise an error instead")

    @asynccontextmanager
    async def transaction(self, *args: Any, **kwargs: Any) -> AsyncIterator[psycopg.AsyncTransaction]:
        """Open a savepoint as psycopg does, and note its commands in the attempt's record of savepoints.

        psycopg sends those commands without a cursor, so the cursor's guards miss them.
        """
        block = None
        try:
            with must_finish():
                async with super().transaction(*args, **kwargs) as block:
                    _follow(f'SAVEPOINT "{block.savepoint_name}"')
                    yield block
        finally:
            if block is not None:
                if block.status != block.Status.COMMITTED:
                    _follow(f'ROLLBACK TO "{block.savepoint_name}"')
                _follow(f'RELEASE "{block.savepoint_name}"')

    async def wait(self, *args: Any, **kwargs: Any) -> Any:
        """Run a statement and note its outcome in the attempt, or refuse it if the attempt's transaction has ended.

        psycopg sends every statement through this method.
        """
        attempt = current_attempt.get()
        if attempt is None:
            return await super().wait(*args, **kwargs)
        if attempt.ended or self.pgconn.transaction_status == TransactionStatus.IDLE:
            await _refuse(attempt)
        attempt.waiting = asyncio.current_task()
        try:
            result = await super().wait(*args, **kwargs)
        except psycopg.Error as err:
            if attempt.aborted_by is not None:  # PostgreSQL now refuses each statement, without saying what has failed
                raise err from attempt.aborted_by
            if not self._is_usable():
                attempt.aborted_by = err
            raise
        finally:
            attempt.waiting = None
        attempt.savepoints.note_statement()
        if self._is_usable():
            attempt.aborted_by = None  # a savepoint has caught it
        return result

    def _is_usable(self) -> bool:
        return self.pgconn.transaction_status == TransactionStatus.INTRANS

    async def cancel_safe(self, *, timeout: float = 30) -> None:
        """Cancel the running statement of a cancelled task, but only if it is a handler's statement.

        A cancelled COMMIT stops waiting for the synchronous standby. Another replica would then ack the event as a
        duplicate, and a failover would lose its effect.
        """
        if current_attempt.get() is not None:
            await super().cancel_safe(timeout=timeout)


async def _refuse(attempt: Attempt) -> None:
    """Always raise ProgrammingError, to refuse a statement that has come after the end of its attempt's transaction.

    The first refusal is also logged, because it is possible that nobody awaits the statement's task.
    """
    text = f"this task belongs to event {attempt.event_id!r}, whose transaction has ended, so the statement is refused"
    if not attempt.refused:
        log.error(text)
    attempt.refused = True
    await asyncio.sleep(0)  # a loop that catches every error must not block the service
    raise psycopg.ProgrammingError(text)
