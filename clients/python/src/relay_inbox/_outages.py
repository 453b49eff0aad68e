"""Logs the outages of a replica, and their ends, once for all its loops."""

import asyncio
import logging

from ._broker import Broker
from ._config import Config
from ._database import Database
from ._errors import describe
from ._event import Event

log = logging.getLogger("relay_inbox")


class Outages:
    """Tracks which of a replica's loops are in an outage, so that it is logged once for all of them.

    The loops share it, and it knows each by its connection.
    """

    def __init__(self, config: Config, broker: Broker, databases: list[Database]) -> None:
        self._name = config.name
        self._broker = broker
        self._waiting = list(databases)  # the loops that do not consume; only the first of them logs its outage

    async def pause(self, db: Database, err: Exception, event: Event | None = None) -> None:
        """Log a loop's outage, close its connection to PostgreSQL, and wait a second before its next try.

        It raises instead if NATS has closed the connection for good.
        """
        self._broker.check_open()
        if db not in self._waiting:
            self._waiting.append(db)
        if db is self._waiting[0]:
            log.warning("cannot consume, reconnecting: %s%s", describe(err), f"; {event.label}" if event else "")
        await db.close()
        await asyncio.sleep(1)

    def resume(self, db: Database) -> None:
        """Note that a loop consumes again, and log that the consumer is ready once all loops do."""
        self._waiting.remove(db)
        if not self._waiting:
            log.info("the consumer %r is ready", self._name)
