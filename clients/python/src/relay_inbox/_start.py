"""Where a service begins: at its start_time, and at the start that inbox_consumers has recorded for it.

A migration or a service in Go records that start, which is a time of storage. start_time is a time of commit.
"""

import logging
from datetime import datetime
from enum import Enum, auto

from ._access import Access
from ._config import Config
from ._consumer import Consumer
from ._database import Database
from ._deliveries import Delivery
from ._errors import SetupError
from ._event import parse_time

log = logging.getLogger("relay_inbox")

_READ = "SELECT history ->> 'start' FROM inbox_consumers WHERE stream = %s AND durable = %s"


class Exclusion(Enum):
    """The reason why an event is recorded without an effect."""

    BEFORE_START_TIME = auto()
    REPAIRED_HISTORY = auto()


class Start:
    """Knows where the service begins, and so which events are too old for it. The loops share it."""

    def __init__(self, config: Config, consumer: Consumer) -> None:
        self._config = config
        self._consumer = consumer
        self._text: str | None = None  # as recorded, with the nanoseconds that a datetime lacks
        self._recorded: datetime | None = None
        self._has_warned = False

    async def read(self, db: Database, access: Access) -> None:
        if access.start is False and not self._has_warned:
            self._has_warned = True
            log.warning(
                "cannot read the service's start, so a new JetStream consumer would also get the events before it: "
                "grant this role SELECT on inbox_consumers"
            )
        if not access.start:
            return
        row = await db.row(_READ, self._config.stream, f"{self._config.name} start")
        text = row[0] if row else None
        recorded = parse_time(text)
        if row and not recorded:
            raise SetupError(f"the service's start in inbox_consumers is {text!r}: want a time as in RFC 3339")
        if text and text != self._text:
            log.info("the service's recorded start is %s, so a new JetStream consumer gets no earlier message", text)
        self._text = text
        self._recorded = recorded

    def of_new_consumer(self) -> str | None:
        """Compute the time of storage at which a new JetStream consumer begins, or None for the whole stream."""
        given = self._config.start_time
        if given is None:
            return self._text
        if self._recorded is None:
            # Several subjects would need a consumer without a filter at first, which a work queue refuses.
            return given.isoformat() if len(self._config.handlers) == 1 else None
        return given.isoformat() if given > self._recorded else self._text

    async def excludes(self, delivery: Delivery) -> Exclusion | None:
        """Return the reason why an event precedes the service's start, or None if it is to be handled.

        The time of the commit decides, because a repair stores old events with new times.
        """
        event = delivery.event
        given = self._config.start_time
        if given and (event.committed_at or delivery.stored_at) < given:
            return Exclusion.BEFORE_START_TIME
        recorded = self._recorded
        if not (recorded and event.is_repaired):
            return None
        if event.committed_at is None or event.committed_at >= recorded:
            return None
        # In the original stream, a repair has sent only what was missing, and that event still needs its effect.
        stream = await self._consumer.stream_info()
        created = parse_time(stream["created"])
        return Exclusion.REPAIRED_HISTORY if created and created > recorded else None
