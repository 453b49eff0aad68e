"""What a replica does before its first fetch, after an outage, and every five seconds.

The check of the service concerns all loops. That of a JetStream consumer concerns only the loops that read it, so more
partitions do not pause a loop for longer.
"""

from functools import partial

from ._access import Access
from ._config import Config
from ._consumer import Consumer
from ._database import Database
from ._errors import SetupError
from ._history import History
from ._inbox import Inbox
from ._periodic import Periodic
from ._retries import Retries
from ._start import Start
from ._tables import prepare_tables

# This row tells `relay verify` that a service without acks has pruned no ids.
_REGISTER = """INSERT INTO inbox_horizons (consumer) SELECT %s
    WHERE NOT EXISTS (SELECT FROM processed_events WHERE consumer = %s) ON CONFLICT DO NOTHING"""


class Checks:
    """Checks the role's privileges, the service's start and its JetStream consumers, and runs requested retries.

    The loops share it, and read its findings in `access` and `start`.
    """

    def __init__(self, config: Config, consumers: list[Consumer]) -> None:
        self.access = Access()
        self.start = Start(config, consumers[0])
        self._config = config
        self._history = History(config)
        self._retries = Retries(config)
        self._of_service = Periodic()
        self._of_consumer = {consumer: Periodic() for consumer in consumers}
        self._acked: set[Consumer] = set()  # the consumers that had acks at their latest check
        self._has_tables = False

    async def prepare(self, db: Database) -> None:
        """Create the missing tables and JetStream consumers, and raise SetupError if one is unusable.

        It calls no handler.
        """
        if not self._has_tables:  # only once: a table that is dropped later must not come back empty
            self._acked = {consumer for consumer in self._of_consumer if await consumer.has_acks()}
            await prepare_tables(db, self._config.name, has_acks=bool(self._acked))
            self._has_tables = True
        await self._read_settings(db)
        for consumer in self._of_consumer:
            await self._check_consumer(db, consumer)
        if self._config.concurrency > 1 and not self.access.queues:
            raise SetupError(
                "concurrency needs SELECT, INSERT, UPDATE and DELETE on the table inbox_held, "
                "which `relay outbox ddl --inbox` creates, in a database with the encoding UTF8"
            )

    def are_due(self, consumer: Consumer) -> bool:
        """Tell whether a loop that reads this consumer must call `run` before it goes on."""
        return self._of_consumer[consumer].is_due() or self._of_service.is_due()

    def may_be_retrying(self) -> bool:
        return self._of_service.is_running()

    async def run(self, db: Database, inbox: Inbox, consumer: Consumer, *, even_if_recent: bool = False) -> None:
        """Run the checks that are due for a loop, and the requested retries, or wait for the loop that is running them.

        All loops wait for the retries, so that no new event overtakes those.
        """
        of_consumer = self._of_consumer[consumer]
        if even_if_recent or of_consumer.is_due():
            await of_consumer.run(db, partial(self._check_consumer, db, consumer))
        if even_if_recent or self._of_service.is_due():
            await self._of_service.run(db, partial(self._check_service, db, inbox))

    async def _check_service(self, db: Database, inbox: Inbox) -> None:
        await self._read_settings(db)
        await self._retries.serve(inbox)

    async def _check_consumer(self, db: Database, consumer: Consumer) -> None:
        """Create a JetStream consumer if it is missing, check its settings, record its filter in inbox_consumers, and
        register the service in inbox_horizons if it has neither acks nor ids.

        A fetch from a deleted consumer can look as if there were no message.
        """
        info = await consumer.ensure(partial(self._start_of_new_consumer, db))
        if info["ack_floor"]["consumer_seq"]:
            self._acked.add(consumer)
        else:
            self._acked.discard(consumer)
        if not self._acked:
            await db.execute(_REGISTER, self._config.name, self._config.name)
        await self._history.record(db, consumer.durable, info)

    async def _start_of_new_consumer(self, db: Database) -> str | None:
        """Reread the privileges and the recorded start, and return the time at which a new consumer begins, if any."""
        await self._read_settings(db)
        return self.start.of_new_consumer()

    async def _read_settings(self, db: Database) -> None:
        """Reload the role's privileges and the service's start from PostgreSQL into this object."""
        await self.access.read(db)
        await self.start.read(db, self.access)
