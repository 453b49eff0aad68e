"""The way of an event, from JetStream or from its queue to its ack.

A replica runs one of these loops for each partition, or else `concurrency` of them.
"""

import asyncio
import secrets
import time
from contextlib import suppress
from dataclasses import dataclass

from ._broker import Broker
from ._checks import Checks
from ._config import Config
from ._consumer import Consumer
from ._database import Database, OutOfTurnError
from ._deliveries import Deliveries, Delivery, subscribe
from ._errors import OUTAGES
from ._event import Event
from ._inbox import Inbox
from ._outages import Outages
from ._prune import Pruner
from ._queues import Backlog, Queues, Row
from ._tasks import run_until

_PAUSE_SECONDS = 1  # after a failed attempt, and while the queues are full
# A loop that has failed stays away from its event for this long, so that a waiting replica gets the next attempt.
# It exceeds both the delay of a nak and a fetch, after which an idle replica can search the queues.
_YIELD_SECONDS = 1.1
_LONGEST_SEARCH_WAIT_SECONDS = 5
_YIELD_ROW_EVERY_SECONDS = 10


@dataclass(frozen=True)
class Replica:
    """What the loops of one call of `serve` share."""

    config: Config
    broker: Broker
    consumers: list[Consumer]
    checks: Checks
    outages: Outages
    backlog: Backlog


class Loop:
    """Handles one event at a time, on its own connection to PostgreSQL. One task owns it."""

    def __init__(self, replica: Replica, consumer: Consumer, db: Database, prunes: bool) -> None:
        config = replica.config
        age = config.prune_older_than
        self._replica = replica
        self._stop = config.stop
        self._checks = replica.checks
        self._consumer = consumer
        self._db = db
        self._inbox = Inbox(config, db, replica.checks.access)
        self._queues = Queues(config, db, replica.checks.access, replica.backlog)
        self._pruner = Pruner(config.name, age, db, replica.consumers) if age and prunes else None
        self._in_work: Event | None = None  # for the log of an outage
        self._next_yield = 0.0

    async def rehearse(self) -> None:
        """Try a made-up event's claim and the search of the queues, keep nothing, and raise if PostgreSQL refuses."""
        event = Event(f"probe {secrets.token_hex(6)}", self._replica.config.stream, 0, "", {}, b"")
        await self._inbox.claims.rehearse(event, self._queues.turn_of(event))
        await self._queues.rehearse()

    async def run(self) -> None:
        while not self._stop.is_set():
            try:
                await self._consume()
            except OUTAGES as err:
                await self._replica.outages.pause(self._db, err, self._in_work)
                self._in_work = None

    async def _consume(self) -> None:
        """Run the checks, and then handle events until a stop or an outage.

        Both servers answer before the first fetch, so nobody counts up deliveries during an outage.
        """
        await self._checks.run(self._db, self._inbox, self._consumer, even_if_recent=True)
        self._replica.outages.resume(self._db)
        self._queues.search_next()
        async with subscribe(self._replica.config, self._consumer.durable.name, self._replica.broker) as deliveries:
            while not self._stop.is_set():
                await self._step(deliveries)
                self._in_work = None

    async def _step(self, deliveries: Deliveries) -> None:
        """Run the checks that are due, and then do one thing: a step of the prune, a queued event, or a fetch."""
        await self._test_idle_connection()
        if self._checks.are_due(self._consumer):
            await self._checks.run(self._db, self._inbox, self._consumer)
            await self._test_idle_connection()  # another loop's retries can have taken long
        # Other work follows in the same step. Two slow checks could otherwise be due in turn for ever.
        if self._stop.is_set():
            return
        if self._pruner and self._pruner.is_due():
            await self._pruner.step()
        elif row := await self._queues.take():
            await self._handle_row(row)
        elif self._replica.backlog.is_full():
            await self._queues.warn_of_full_table()
            await asyncio.sleep(_PAUSE_SECONDS)
        elif delivery := await deliveries.fetch():
            await self._handle_delivery(delivery)

    async def _test_idle_connection(self) -> None:
        """Send a statement if the connection has been idle, so that a broken one shows before the next fetch.

        Otherwise it would show while this loop has the one message in flight.
        """
        if self._db.is_idle():
            await self._db.execute("SELECT")

    async def _handle_delivery(self, delivery: Delivery) -> None:
        """Record a fetched event without an effect if it precedes the service's start, queue it if concurrency is above
        1 or its aggregate has a queue, and otherwise handle it at once.

        JetStream is answered only after that transaction has ended. After an outage it gets no answer, and delivers the
        event again.
        """
        event = delivery.event
        self._in_work = event
        if exclusion := await self._checks.start.excludes(delivery):
            await self._inbox.skip(event, exclusion)
            await delivery.ack()
            return
        if self._replica.config.concurrency == 1:
            with suppress(OutOfTurnError):  # without concurrency, an event only joins a queue that exists
                await self._handle_at_once(delivery)
                return
        await self._hold(delivery)

    async def _handle_at_once(self, delivery: Delivery) -> None:
        """Attempt a fetched event and ack or nak it, or raise OutOfTurnError if its aggregate has a queue."""
        event = delivery.event
        if await delivery.keep_during(self._inbox.settle(event, delivery.attempt, self._queues.turn_of(event))):
            await delivery.ack()
            return
        await delivery.nak(_PAUSE_SECONDS)
        if self._consumer.keeps_order:  # otherwise the pause would delay the other events
            await asyncio.sleep(_YIELD_SECONDS)

    async def _hold(self, delivery: Delivery) -> None:
        """Store a fetched event in its aggregate's queue, ack it, and handle a free first row of some queue."""
        await self._queues.store(delivery.event)
        await delivery.ack()
        # Taking a row right away means that a stop does not leave the new one behind.
        # While the checks run, no row is taken, because it must not overtake their retries.
        if not self._checks.may_be_retrying() and (row := await self._queues.take()):
            await self._handle_row(row)

    async def _handle_row(self, row: Row) -> None:
        self._in_work = row.event
        try:
            if await self._inbox.settle(row.event, row.attempt, row.lock):
                await self._queues.delete(row)
            else:
                await self._queues.put_back(row, _PAUSE_SECONDS)
                await self._yield_row()
        except OutOfTurnError:
            self._queues.look_again(row)
        finally:
            self._queues.release(row)

    async def _yield_row(self) -> None:
        """Sleep until the other replicas have had time to find a failed row, but at most once in ten seconds.

        After each quick failure, that would double the time until the event becomes a dead letter.
        """
        if time.monotonic() < self._next_yield:
            return
        # Their searches take about as long as those of this replica, and so are about as far apart.
        seconds = _YIELD_SECONDS + min(self._replica.backlog.search_interval, _LONGEST_SEARCH_WAIT_SECONDS)
        await run_until(self._stop, asyncio.sleep(seconds))
        self._next_yield = time.monotonic() + _YIELD_ROW_EVERY_SECONDS
