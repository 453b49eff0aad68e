"""One call of a handler, and the connection that keeps its writes inside its transaction."""

import asyncio
import inspect
import logging
import time
from collections.abc import AsyncIterator, Coroutine, Iterator
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any

import psycopg
from psycopg.pq import PipelineStatus, TransactionStatus

from ._errors import AttemptError, describe
from ._message import Handler, Message
from ._savepoints import Savepoints

log = logging.getLogger("relay_inbox")

_CANCEL_SECONDS = 11  # psycopg takes up to ten to cancel a statement


@dataclass
class _Attempt:
    event_id: str
    ended: bool = False
    refused: bool = False  # a statement
    unfinished: int = 0  # statements, savepoints and sessions
    waiting: asyncio.Task[Any] | None = None  # for PostgreSQL
    aborted_by: psycopg.Error | None = None  # what has failed or ended the transaction; later errors can hide it
    savepoints: Savepoints = field(default_factory=Savepoints)


# Each task that a handler starts inherits this, so the connection can tell whose statement it gets.
_current: ContextVar[_Attempt | None] = ContextVar("attempt", default=None)


def _counted(statement: Coroutine[Any, Any, Any]) -> Coroutine[Any, Any, Any]:
    """Count a statement until it has run. One that lacks its await never runs, and its event must not be acked."""
    attempt = _current.get()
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
    attempt = _current.get()
    if attempt is not None:
        attempt.unfinished += 1
    try:
        yield
    finally:
        if attempt is not None:
            attempt.unfinished -= 1


def _follow(query: object) -> None:
    attempt = _current.get()
    if attempt is not None and isinstance(query, str):
        attempt.savepoints.follow(query)


def _guarded(factory: Any) -> Any:
    """Put the guards outside a class of cursors. Beneath an instrumentation's `async def`, they would need its await."""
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
        """psycopg sends the commands of this savepoint without a cursor."""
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
        """psycopg sends every statement through this method."""
        attempt = _current.get()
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
        """Cancel only a handler's statement when its task is cancelled.

        A cancelled COMMIT stops waiting for the synchronous standby. Another replica would then ack the event as a
        duplicate, and a failover would lose its effect.
        """
        if _current.get() is not None:
            await super().cancel_safe(timeout=timeout)


async def _refuse(attempt: _Attempt) -> None:
    """Log the refusal, too, because nobody may await this task."""
    text = f"this task belongs to event {attempt.event_id!r}, whose transaction has ended, so the statement is refused"
    if not attempt.refused:
        log.error(text)
    attempt.refused = True
    await asyncio.sleep(0)  # a loop that catches every error must not block the service
    raise psycopg.ProgrammingError(text)


async def call_handler(tx: Connection, handler: Handler, message: Message, timeout: float) -> None:
    """Return if the transaction may commit. Otherwise close the connection, and raise AttemptError or an outage."""
    attempt = _Attempt(message.id)
    late = AttemptError(f"the handler has exceeded its timeout of {timeout:g} s")

    async def call() -> None:
        _current.set(attempt)
        try:
            result = await handler(tx, message)
        except asyncio.CancelledError as cancellation:
            late.__cause__ = cancellation  # its traceback shows where the handler was waiting
            raise
        if inspect.iscoroutine(result):
            attempt.unfinished += 1

    deadline = time.monotonic() + timeout
    task = asyncio.create_task(call())
    task.add_done_callback(lambda _: task.cancelled() or task.exception())  # else asyncio logs an error after a timeout
    try:
        try:
            await asyncio.wait([task], timeout=timeout)
        finally:
            attempt.ended = True
        # A handler that blocks the event loop is done by now. If it has outlasted the idle timeout, its connection is
        # broken, which must not pass for an outage.
        if not task.done() or time.monotonic() > deadline:
            raise late
        _judge(tx, attempt, task)
    except BaseException:
        running = {task, attempt.waiting or task}
        for leftover in running:
            leftover.cancel()
        await asyncio.wait(running, timeout=_CANCEL_SECONDS)
        await tx.close()
        raise


def _judge(tx: Connection, attempt: _Attempt, task: asyncio.Task[None]) -> None:
    """Raise unless a handler that has ended in time has also succeeded."""
    err = asyncio.CancelledError("the handler was cancelled") if task.cancelled() else task.exception()
    if tx.broken:
        raise psycopg.OperationalError(f"the connection has broken during the handler: {err}")
    reason = describe(err) if err is not None else _fault_of_transaction(tx, attempt)
    if reason is None:
        return
    first = attempt.aborted_by
    if first is not None and str(first) not in reason:
        reason += f"; the first error was: {first}"
    raise AttemptError(reason) from (first if err is None else err)


def _fault_of_transaction(tx: Connection, attempt: _Attempt) -> str | None:
    """Say why the transaction of a handler that has returned must not commit."""
    if attempt.unfinished:
        return "the handler has returned before its statements had run: await each of them"
    if tx.pgconn.pipeline_status != PipelineStatus.OFF:
        return "the handler has left a pipeline open"
    if tx.lock.locked():
        return "the handler has left a stream or a COPY open: read it to its end, or close it"
    if tx.pgconn.transaction_status == TransactionStatus.INERROR:
        return "a statement has failed, and the handler has caught its error: use ON CONFLICT or a savepoint"
    if tx.pgconn.transaction_status != TransactionStatus.INTRANS:
        return "the handler has ended its transaction"
    return attempt.savepoints.fault
