"""Deletes old ids once a day, in short steps between the events."""

import logging
import time
from collections.abc import AsyncGenerator
from datetime import timedelta

from ._broker import SECOND
from ._consumer import Consumer
from ._database import Database
from ._errors import OUTAGES, describe

log = logging.getLogger("relay_inbox")

_DAY_SECONDS = 86_400
_RETRY_SECONDS = 600
_MARGIN = timedelta(minutes=1)  # between the clocks of two servers
_BLOCKS = 128  # of the table, for one statement

_RAISE_HORIZON = """INSERT INTO inbox_horizons AS h (consumer, pruned_before) VALUES (%s, to_timestamp(%s))
    ON CONFLICT (consumer) DO UPDATE SET pruned_before = greatest(h.pruned_before, excluded.pruned_before)"""
_SIZE = "SELECT pg_relation_size('processed_events') / current_setting('block_size')::int"
# A team's own table can have a date, or a time in an unknown zone. Its rows stay for another day.
# A duplicate in inbox_held outlives its message, and needs its id, also one that is qualified with its source.
_DELETE = """DELETE FROM processed_events p WHERE ctid >= %s::tid AND ctid < %s::tid AND consumer = %s
    AND processed_at < to_timestamp(%s)
        - CASE pg_typeof(processed_at) WHEN 'timestamptz'::regtype THEN interval '0' ELSE '1 day' END
    AND NOT EXISTS (SELECT FROM inbox_held h WHERE h.consumer = p.consumer AND h.event_id = p.event_id)
    AND NOT EXISTS (SELECT FROM inbox_held h
        WHERE h.consumer = p.consumer AND h.event_id = split_part(p.event_id, ' from ', 1))"""


class Pruner:
    """Deletes a service's old ids from processed_events once a day, in short steps. One loop owns it."""

    def __init__(self, name: str, age: timedelta, db: Database, consumers: list[Consumer]) -> None:
        self._name = name
        self._age = age
        self._db = db
        self._consumers = consumers
        self._steps = self._prune()
        self._due = 0.0

    def is_due(self) -> bool:
        return time.monotonic() >= self._due

    async def step(self) -> None:
        """Run the next step of deleting old ids, and schedule the one after it. A failure only postpones the prune."""
        try:
            pause = await anext(self._steps)
        except StopAsyncIteration:
            self._steps = self._prune()
            pause = _DAY_SECONDS
        except OUTAGES as err:
            log.warning("cannot prune, trying again later: %s", describe(err))
            await self._db.close()  # it may be broken
            self._steps = self._prune()
            pause = _RETRY_SECONDS
        self._due = time.monotonic() + pause

    async def _prune(self) -> AsyncGenerator[float]:
        """Delete old ids from processed_events in batches, and yield the seconds to wait after each step."""
        (cut_off,) = await self._db.row("SELECT extract(epoch FROM now())::float8 - %s", self._age.total_seconds())
        stream = await self._consumers[0].stream_info()
        max_age = timedelta(seconds=stream["config"]["max_age"] / SECOND)
        if not max_age or self._age < max_age + _MARGIN:
            log.warning(
                "not pruning: the age must exceed the stream's max_age (%s) by a minute", max_age or "unlimited"
            )
            return
        # The backlog can have a repair's copy of an old event, whose id is renewed only when the copy is handled.
        for consumer in self._consumers:
            while not await self._has_acked(consumer, stream["state"]["last_seq"]):
                yield 1
        await self._db.execute(_RAISE_HORIZON, self._name, cut_off)
        (blocks,) = await self._db.row(_SIZE)
        deleted = 0
        for block in range(0, blocks, _BLOCKS):
            batch = await self._db.execute(_DELETE, f"({block},0)", f"({block + _BLOCKS},0)", self._name, cut_off)
            deleted += batch.rowcount
            yield 0.1
        log.info("pruned %d ids", deleted)

    async def _has_acked(self, consumer: Consumer, sequence: int) -> bool:
        info = await consumer.info()
        is_idle = info["num_pending"] == info["num_ack_pending"] == 0  # a filter can keep the ack floor behind
        return bool(is_idle or info["ack_floor"]["stream_seq"] >= sequence)
