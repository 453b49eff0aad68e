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

    def __init__(self, config: Config, broker: Broker, durable_of: dict[Database, str]) -> None:
        self._name = config.name
        self._broker = broker
        self._durable_of = durable_of  # the JetStream consumer that each loop reads
        self._waiting = list(durable_of)  # the loops that do not consume; only the first of them logs its outage

    async def pause(self, db: Database, err: Exception, event: Event | None = None) -> None:
        """Log a loop's outage, close its connection to PostgreSQL, and wait a second before its next try.

        It raises instead if NATS has closed the connection for good.
        """
        self._broker.check_open()
        if db not in self._waiting:
            self._waiting.append(db)
        if db is self._waiting[0]:
            in_work = f"; {event.label}" if event else ""
            log.warning("cannot consume, reconnecting: %s%s%s", describe(err), in_work, self._unread_partitions())
        await db.close()
        await asyncio.sleep(1)

    def resume(self, db: Database) -> None:
        """Note that a loop consumes again, and log that the consumer is ready once all loops do."""
        self._waiting.remove(db)
        if not self._waiting:
            log.info("the consumer %r is ready", self._name)

    def _unread_partitions(self) -> str:
        """Return a clause that names the partitions which no loop reads, or "" if that is none of them or all.

        With too few connections, every replica can be ready and lack the same partition.
        """
        read = {durable for db, durable in self._durable_of.items() if db not in self._waiting}
        unread = [durable for durable in self._durable_of.values() if durable not in read]
        return f"; this replica does not read {', '.join(unread)}" if read and unread else ""
