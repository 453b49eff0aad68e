"""What becomes of an event: its effect, another attempt, or a dead letter. docs/any-language.md explains each step."""

import asyncio
import logging
from dataclasses import replace
from functools import partial

from ._access import Access
from ._attempt import call_handler
from ._claim_statement import Turn
from ._claims import Claims
from ._config import Config
from ._connection import Connection
from ._database import Database
from ._dead import DeadLetters, Request
from ._errors import AttemptError, PermanentError
from ._event import Event
from ._fingerprint import qualified_id
from ._locks import outwait_locks, short_waits
from ._partitions import pattern_of
from ._start import Exclusion
from ._subjects import covers

log = logging.getLogger("relay_inbox")

_SLOW_SECONDS = 20

_DISCARD = """INSERT INTO inbox_discarded (consumer, event_id, reason)
    VALUES (%s, %s, 'it was committed before the service''s start, and a repair has sent it to a new stream')
    ON CONFLICT DO NOTHING"""
_NO_ID = "no usable Nats-Msg-Id, or unreadable headers, so a duplicate would not be recognised"
_NO_HANDLER = (
    "no handler for the event's subject: run relay inbox retry once each replica has one; "
    "later events of its aggregate may have been handled already"
)
_COLLISION = (
    'another source has issued the id "{}" for a different event: give each source a name of its own, '
    "or ids that are UUIDs; a retry handles this one as an event of its own, possibly after later events"
)
_REISSUED = (
    'the id "{}" has come again with other content: retry this event if the ids have begun again, '
    "and discard it if its row was changed and sent again; "
    "a retry applies such a row twice, and can come after later events"
)


class Inbox:
    """Runs the handlers of events and of retried dead letters, and decides what becomes of a failure.

    One loop owns it.
    """

    def __init__(self, config: Config, db: Database, access: Access) -> None:
        self.claims = Claims(config.name, db, access)
        self.dead = DeadLetters(config, db, access)
        self._config = config
        self._db = db
        self._access = access
        self._last_reason = ""

    async def settle(self, event: Event, attempt: int, turn: Turn) -> bool:
        """Attempt an event once, store it as a dead letter if it fails for good, and tell whether either has committed.

        If neither has, the event is to be tried again.
        """
        try:
            await self._attempt(event, turn)
        except AttemptError as failure:
            has_no_attempt_left = self._config.attempts is not None and attempt >= self._config.attempts
            is_last = failure.permanent or has_no_attempt_left
            # The failure has ended its session, so another replica may have claimed the event meanwhile.
            set_aside = partial(self._set_aside, event, attempt, failure)
            is_set_aside = is_last and await outwait_locks(set_aside, self._config.stop, event.label)
            if not is_set_aside:
                self._log_failure(event, attempt, failure)
            return is_set_aside
        return True

    async def skip(self, event: Event, exclusion: Exclusion) -> None:
        """Record an event that precedes the service's start as processed, without calling its handler."""
        is_discarded = exclusion is Exclusion.REPAIRED_HISTORY and self._access.discards
        async with self._db.bookkeeping():
            claimed_id = await self.claims.claim(event)
            if claimed_id and is_discarded:
                await self._db.execute(_DISCARD, self._config.name, claimed_id)

    async def retry(self, request: Request) -> str | None:
        """Run a dead letter's handler once and delete the letter, or log and return the reason if that fails."""
        label = request.label
        try:
            async with self._db.transaction() as (tx, _):
                if event := await self.dead.take_request(request):
                    label = event.label
                    await self._retry(tx, event)
        except AttemptError as failure:
            reason = str(failure)
            log.error("an event stays a dead letter: %s reason=%r", label, reason, exc_info=_trace_of(failure))
            return reason
        return None

    async def _attempt(self, event: Event, turn: Turn) -> None:
        async with self.claims.transaction(event, turn) as (tx, claimed_id):
            if claimed_id is None:
                return
            if claimed_id != event.id:
                reason = _COLLISION if claimed_id == qualified_id(event) else _REISSUED
                raise AttemptError(reason.format(event.id)) from PermanentError()
            if event.id != event.headers.get("Nats-Msg-Id"):
                raise AttemptError(_NO_ID) from PermanentError()
            await self._apply(tx, event)

    async def _retry(self, tx: Connection, event: Event) -> None:
        start_time = self._config.start_time
        if start_time and event.committed_at and event.committed_at < start_time:
            raise AttemptError("the event precedes the service's start time")
        await self._apply(tx, event)

    async def _apply(self, tx: Connection, event: Event) -> None:
        """Call the handler of the event's subject, and log a warning if it is slow."""
        handlers = self._config.handlers
        subject = next((subject for subject in handlers if covers(pattern_of(subject), event.subject)), None)
        if subject is None:
            raise AttemptError(_NO_HANDLER) from PermanentError()
        warning = asyncio.get_running_loop().call_later(
            _SLOW_SECONDS, log.warning, "a handler is slow: %s", event.label
        )
        try:
            await call_handler(tx, handlers[subject], event.to_message(), self._config.timeout)
        finally:
            warning.cancel()

    async def _set_aside(self, event: Event, attempt: int, failure: AttemptError) -> None:
        """Store a failed event as a dead letter, unless its id has been recorded meanwhile."""
        reason = str(failure)
        async with self._db.bookkeeping():
            async with short_waits(self._db):
                claimed_id = await self.claims.claim(event)
            if claimed_id is None:
                return
            dead = replace(event, id=claimed_id)
            await self.dead.store(dead, reason, attempt)
        log.error("an event is a dead letter: %s reason=%r", dead.label, reason, exc_info=_trace_of(failure))

    def _log_failure(self, event: Event, attempt: int, failure: AttemptError) -> None:
        """Log a failed attempt that will be repeated.

        A failure that repeats each second has its traceback only once.
        """
        reason = str(failure)
        trace = _trace_of(failure) if attempt == 1 or reason != self._last_reason else None
        self._last_reason = reason
        log.warning(
            "an event failed, trying again: %s attempt=%d reason=%r", event.label, attempt, reason, exc_info=trace
        )


def _trace_of(failure: AttemptError) -> BaseException | None:
    cause = failure.__cause__
    return cause if cause is not None and cause.__traceback__ else None
