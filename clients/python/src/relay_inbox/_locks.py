"""Waits for a row that another replica has locked while its handler runs.

That can take longer than the deadline of the package's own statements, at which PostgreSQL counts as silent. So each
wait is short, and is repeated.
"""

import asyncio
import itertools
import logging
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

from psycopg.errors import LockNotAvailable

from ._database import Database, OutOfTurnError

log = logging.getLogger("relay_inbox")

# Three seconds are less than any statement_timeout of the package.
_SHORTEN_WAITS = "SELECT current_setting('lock_timeout'), set_config('lock_timeout', '3s', true)"
_RESTORE_WAITS = "SELECT set_config('lock_timeout', %s, true)"
_WAITS_BEFORE_WARNING = 7  # about the time after which the other replica calls its handler slow


@asynccontextmanager
async def short_waits(db: Database) -> AsyncIterator[None]:
    """Run the block with a lock_timeout of three seconds, and raise OutOfTurnError if a statement exceeds it.

    It needs an open transaction.
    """
    former, _ = await db.row(_SHORTEN_WAITS)
    try:
        yield
    except LockNotAvailable:
        raise OutOfTurnError from None
    await db.execute(_RESTORE_WAITS, former)


async def outwait_locks(transaction: Callable[[], Awaitable[object]], stop: asyncio.Event, label: str) -> bool:
    """Call a transaction again for as long as it raises OutOfTurnError, and return True once it has succeeded, or False
    if a stop comes first.
    """
    for waits in itertools.count(1):
        try:
            await transaction()
            return True
        except OutOfTurnError:
            if stop.is_set():
                break
            if waits == _WAITS_BEFORE_WARNING:
                log.warning("an event waits for another session's lock, as while another replica handles it: %s", label)
    return False
