"""Work that is due every five seconds, and that several loops can need at once."""

import asyncio
import time
from collections.abc import Awaitable, Callable

from ._database import Database
from ._tasks import spawn

_EVERY_SECONDS = 5


class Periodic:
    """Lets one loop do some periodic work, while the other loops that need it wait. Those loops share it."""

    def __init__(self) -> None:
        self._running: asyncio.Task[object] | None = None
        self._due = 0.0

    def is_due(self) -> bool:
        """Tell whether a loop must call `run` now, which is so from the outset, and again five seconds after each
        success.

        That stays so until a run has succeeded.
        """
        return time.monotonic() >= self._due

    def is_running(self) -> bool:
        return self._running is not None and not self._running.done()

    async def run(self, db: Database, work: Callable[[], Awaitable[None]]) -> None:
        """Connect the loop, and then either call the given function or wait for the call that another loop has begun.

        The waiting loops share its error. If each tried in turn, each would wait out its own silent connection.
        """
        await db.connect()  # a loop that gets no connection must not fail the others
        if self._running is None or self._running.done():
            self._due = 0
            self._running = spawn(self._run(work))
        await self._running

    async def _run(self, work: Callable[[], Awaitable[None]]) -> None:
        await work()
        self._due = time.monotonic() + _EVERY_SECONDS
