"""One call of a handler, and the judgement whether its transaction may commit."""

import asyncio
import inspect
import time

import psycopg
from psycopg.pq import PipelineStatus, TransactionStatus

from ._connection import Attempt, Connection, current_attempt
from ._errors import AttemptError, describe
from ._message import Handler, Message
from ._tasks import end, spawn

_CANCEL_SECONDS = 11  # psycopg takes up to ten to cancel a statement


async def call_handler(tx: Connection, handler: Handler, message: Message, timeout: float) -> None:
    """Call a handler within its timeout, and return only if its transaction may commit.

    Otherwise close the connection, and raise AttemptError or an outage.
    """
    attempt = Attempt(message.id)
    late = AttemptError(f"the handler has exceeded its timeout of {timeout:g} s")

    async def call() -> None:
        current_attempt.set(attempt)
        try:
            result = await handler(tx, message)
        except asyncio.CancelledError as cancellation:
            late.__cause__ = cancellation  # its traceback shows where the handler was waiting
            raise
        if inspect.iscoroutine(result):
            attempt.unfinished += 1

    deadline = time.monotonic() + timeout
    task = spawn(call())
    try:
        try:
            await asyncio.wait([task], timeout=timeout)
        finally:
            attempt.ended = True
        # A handler that blocks the event loop is done by now. If it has outlasted the idle timeout, its connection is
        # broken, which must not pass for an outage.
        if not task.done() or time.monotonic() > deadline:
            if attempt.waiting:
                late.args = (f"{late}, and PostgreSQL has not answered its statement",)
            raise late
        _judge(tx, attempt, task)
    except BaseException:
        await end({task, attempt.waiting or task}, _CANCEL_SECONDS)
        await tx.close()
        raise


def _judge(tx: Connection, attempt: Attempt, task: asyncio.Task[object]) -> None:
    """Raise AttemptError or an outage unless a handler's finished task has succeeded and its transaction may commit."""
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


def _fault_of_transaction(tx: Connection, attempt: Attempt) -> str | None:
    """Say why the transaction of a handler that has returned must not commit, or return None if it may."""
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
