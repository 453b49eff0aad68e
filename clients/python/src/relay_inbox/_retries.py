"""Serves the requests of `relay inbox retry` and `redeliver`, the oldest first.

All replicas take the same request, and those that come later wait for its row. So the retries keep their order.
"""

from dataclasses import dataclass
from functools import partial

from ._config import Config
from ._dead import Request
from ._inbox import Inbox
from ._locks import outwait_locks


@dataclass(frozen=True)
class _Failure:
    """A retry that has failed, and whose request has not been ended yet."""

    request: Request
    reason: str


class Retries:
    """Retries the dead letters for which that is requested, and ends the request of each retry that fails.

    A failure ends its session, so a waiting replica gets the row and calls its handler, too. Each replica remembers its
    failure until it has ended the request, or they would keep taking the row from each other. The loops share it, and
    use it one at a time.
    """

    def __init__(self, config: Config) -> None:
        self._stop = config.stop
        self._failure: _Failure | None = None

    async def serve(self, inbox: Inbox) -> None:
        """Retry each dead letter whose retry is requested, the oldest first, until none is left or until a stop."""
        await self._end_failed_request(inbox)
        while not self._stop.is_set() and (request := await inbox.dead.find_request()):
            await outwait_locks(partial(self._retry, inbox, request), self._stop, request.label)
            await self._end_failed_request(inbox)

    async def _retry(self, inbox: Inbox, request: Request) -> None:
        reason = await inbox.retry(request)
        if reason is not None:
            self._failure = _Failure(request, reason)

    async def _end_failed_request(self, inbox: Inbox) -> None:
        """Turn the request of the last failed retry, if any, back into a plain dead letter, and forget that failure."""
        if failure := self._failure:
            end = partial(inbox.dead.end_request, failure.request, failure.reason)
            await outwait_locks(end, self._stop, failure.request.label)
            self._failure = None
