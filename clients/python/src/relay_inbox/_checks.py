"""What a replica does before its first fetch, after an outage, and every five seconds."""

import asyncio
import time

from ._access import Access
from ._config import Config
from ._consumer import Consumer
from ._database import Database
from ._errors import SetupError
from ._history import History
from ._inbox import Inbox
from ._retries import Retries
from ._start import Start
from ._tables import prepare_tables
from ._tasks import spawn

_EVERY_SECONDS = 5

# This row tells `relay verify` that a service without acks has pruned no ids.
_REGISTER = """INSERT INTO inbox_horizons (consumer) SELECT %s
    WHERE NOT EXISTS (SELECT FROM processed_events WHERE consumer = %s) ON CONFLICT DO NOTHING"""


class Checks:
    """Checks the role's privileges, the service's start and its JetStream consumer, and runs requested retries.

    The loops share it, and read its findings in `access` and `start`.
    """

    def __init__(self, config: Config, consumer: Consumer) -> None:
        self.access = Access()
        self.start = Start(config, consumer)
        self._config = config
        self._consumer = consumer
        self._history = History(config)
        self._retries = Retries(config)
        self._has_tables = False
        self._running: asyncio.Task[object] | None = None
        self._due = 0.0

    async def prepare(self, db: Database) -> None:
        """Create what is missing on both servers, or raise SetupError. It calls no handler."""
        if not self._has_tables:  # only once: a table that is dropped later must not come back empty
            await prepare_tables(db, self._config.name, await self._consumer.has_acks())
            self._has_tables = True
        await self._inspect(db)
        if self._config.concurrency > 1 and not self.access.queues:
            raise SetupError(
                "concurrency needs SELECT, INSERT, UPDATE and DELETE on the table inbox_held, "
                "which `relay outbox ddl --inbox` creates, in a database with the encoding UTF8"
            )

    def are_due(self) -> bool:
        return time.monotonic() >= self._due

    def are_running(self) -> bool:
        return self._running is not None and not self._running.done()

    async def run_with_retries(self, db: Database, inbox: Inbox) -> None:
        """Run the checks and then the requested retries of dead letters, or wait for the loop that is running them.

        The other loops wait so that no new event overtakes a retry. They also share the running loop's error. If each
        tried in turn, each would wait out its own silent connection.
        """
        await db.connect()  # a loop that gets no connection must not fail the others
        if self._running is None or self._running.done():
            self._due = 0
            self._running = spawn(self._run(db, inbox))
        await self._running

    async def _run(self, db: Database, inbox: Inbox) -> None:
        await self._inspect(db)
        await self._retries.serve(inbox)
        self._due = time.monotonic() + _EVERY_SECONDS

    async def _inspect(self, db: Database) -> None:
        """Read the role's privileges and the service's start, ensure the JetStream consumer, and record its filter."""
        await self.access.read(db)
        await self.start.read(db, self.access)
        # A fetch from a deleted consumer can look as if there were no message.
        info = await self._consumer.ensure(self.start.of_new_consumer())
        if info["ack_floor"]["consumer_seq"] == 0:
            await db.execute(_REGISTER, self._config.name, self._config.name)
        await self._history.record(db, info)
