"""A queue in inbox_held for each aggregate, so that several loops can work and each aggregate keeps its order.

JetStream has one message in flight, and gets its ack when the row has committed, so the rows have the stream's order.
Only the first row of a queue is handed out, and it is deleted after its event's commit. A transaction's advisory lock
marks it as taken. That only saves work: if two loops get one row, the second claim waits for the first.
"""

import asyncio
import hashlib
import logging
import time
from dataclasses import dataclass, field
from typing import Any

from ._access import Access
from ._adapters import as_bytes
from ._claim_statement import ANY_TIME, BY_KEY, Turn, with_row_lock, without_queue
from ._config import Config
from ._database import Database
from ._event import COLUMNS, SELECTED, Event, storable

log = logging.getLogger("relay_inbox")

_MOST_ROWS = 1000  # a longer backlog stays in the stream, where relay status sees it
_KEY_LENGTH = 200  # characters; aggregates that begin alike share a queue
_WARN_EVERY_SECONDS = 300

_SERVICE = "WHERE consumer = %s AND stream = %s"
_QUEUE = f"{_SERVICE} AND aggregate_id = %s"
_ROW = f"{_QUEUE} AND place = %s AND event_id = %s"  # a failover can issue a place again
_FIRST = f"FROM inbox_held {_QUEUE} ORDER BY place LIMIT 1"
_TAKEN = f"{as_bytes('aggregate_id')}, place, attempts, {SELECTED}"
# This skips the rows that other loops have locked. It reserves no row, because its lock ends with the statement.
_IS_FREE = "pg_try_advisory_xact_lock(%s # place)"
# An index scan would fetch a page for each dead row, whereas the other scans read each page once.
_BY_PAGE = "SET LOCAL enable_indexscan = off"

# A second delivery writes too, so that its commit also waits for a synchronous standby.
_STORE = f"""INSERT INTO inbox_held AS h (consumer, aggregate_id, {COLUMNS}) VALUES (%s, %s, %s, %s, %s, %s, %s::jsonb, %s)
    ON CONFLICT (consumer, event_id, stream, stream_sequence) DO UPDATE SET attempts = h.attempts"""
_TAKE_FIRST = f"{BY_KEY}; SELECT {_TAKEN} FROM (SELECT * {_FIRST}) front WHERE {_IS_FREE}"
# The fewest failures come first, because a failing event may depend on one of another aggregate.
# A row that is less than a second old is left to the loop that has stored it.
_SEARCH = f"""{_BY_PAGE};
    WITH queued AS (SELECT ctid AS tid, aggregate_id, place, attempts, due_at FROM inbox_held {_SERVICE}),
    fronts AS (SELECT DISTINCT ON (aggregate_id) * FROM queued ORDER BY aggregate_id, place),
    ranked AS MATERIALIZED (SELECT * FROM fronts WHERE due_at NOT BETWEEN now() - interval '1 s' AND clock_timestamp()
        AND place <> ALL (%s::bigint[]) ORDER BY attempts, place)
    SELECT * FROM (SELECT count(*) FROM queued) backlog LEFT JOIN (SELECT {_TAKEN} FROM inbox_held
        WHERE ctid = (SELECT tid FROM ranked WHERE {_IS_FREE} LIMIT 1)) front ON true"""
_LARGEST = f"""{_BY_PAGE}; SELECT {as_bytes("aggregate_id")}, count(*) FROM inbox_held {_SERVICE}
    GROUP BY aggregate_id ORDER BY count(*) DESC LIMIT 1"""
# The deletion need not wait for the disk: a row that comes back after a crash is a duplicate.
_DELETE = f"SET LOCAL synchronous_commit = off; DELETE FROM inbox_held {_ROW}; {BY_KEY}; SELECT place {_FIRST}"
# due_at stays the time of arrival, so that InboxHeldEvents sees an event that keeps failing.
# Another replica can repeat an attempt before it is counted, which must not bring the dead letter forward.
_COUNT_FAILURE = f"UPDATE inbox_held SET attempts = greatest(attempts, %s) {_ROW}"


@dataclass
class Backlog:
    """What a replica knows of the service's rows in inbox_held. The loops share it."""

    rows: int = 0  # as the latest search has counted them, with this replica's changes since
    search_interval: float = 0
    next_search: float = 0
    next_warning: float = 0
    # The places of the rows that this replica's loops are working on.
    # Their locks are not enough: a failure ends its session, and with it the row's lock.
    in_work: set[int] = field(default_factory=set)

    def is_full(self) -> bool:
        return self.rows >= _MOST_ROWS


@dataclass(frozen=True)
class Row:
    """The first row of a queue."""

    queue: str
    place: int
    attempt: int
    lock: Turn
    event: Event


class Queues:
    """Stores events in their aggregates' queues in inbox_held, and hands out the first row of each queue.

    One loop owns it.
    """

    def __init__(self, config: Config, db: Database, access: Access, backlog: Backlog) -> None:
        self._name = config.name
        self._stream = config.stream
        self._service = (config.name, config.stream)
        self._begins_queues = config.concurrency > 1
        # A row's lock is this XOR its place, in both languages.
        self._locks = int(hashlib.sha256(f"inbox_held {config.name} {config.stream}".encode()).hexdigest()[:15], 16)
        self._db = db
        self._access = access
        self._backlog = backlog
        self._next_queue: str | None = None
        self._must_search = False

    def turn_of(self, event: Event) -> Turn:
        """Build the SQL condition for handling an event straight from JetStream: that its aggregate has no queue."""
        if not self._access.queues:
            return ANY_TIME
        return without_queue(self._stream, _queue_of(event))

    async def store(self, event: Event) -> None:
        queue = _queue_of(event)
        async with self._db.bookkeeping():
            await self._db.execute(_STORE, self._name, queue, *event.to_row())
        self._backlog.rows += 1
        self._next_queue = queue

    async def take(self) -> Row | None:
        """Find a queue's first row that no loop is working on, reserve it within this replica, and return it, if any.

        The caller must release it.
        """
        while row := await self._find():
            if row.place not in self._backlog.in_work:
                self._backlog.in_work.add(row.place)
                return row
        return None

    def release(self, row: Row) -> None:
        """Remove a row's reservation in memory, so that the replica's loops can take it again."""
        self._backlog.in_work.remove(row.place)

    async def delete(self, row: Row) -> None:
        queue = (*self._service, row.queue)
        has_more = await self._db.row(_DELETE, *queue, row.place, row.event.id, *queue)
        self._backlog.rows -= 1
        self._next_queue = row.queue if has_more else None

    async def put_back(self, row: Row, pause: float) -> None:
        """Keep a failed row locked for a pause, count its failure, and leave it first in its queue.

        The lock keeps other loops from the row. The pause also occupies this loop, which bounds the failing events.
        """
        async with self._db.bookkeeping():
            await self._db.execute(row.lock.sql, **row.lock.values)
            await asyncio.sleep(pause)
            await self._db.execute(_COUNT_FAILURE, row.attempt, *self._service, row.queue, row.place, row.event.id)
        self.search_next()

    def look_again(self, row: Row) -> None:
        """Make this loop try a row's queue again at its next step.

        The row's lock was not free, but another loop may only have looked at it.
        """
        self._next_queue = row.queue

    def search_next(self) -> None:
        """Set a flag so that this loop searches all queues, and fetches from JetStream only once no row is free."""
        self._must_search = True

    async def rehearse(self) -> None:
        """Search and count the queues once, if this replica uses them, but take no row.

        The search writes nothing.
        """
        if self._may_have_rows():
            await self._search()

    async def warn_of_full_table(self) -> None:
        """Warn that inbox_held is too full to fetch events, and name its largest queue, at most every five minutes."""
        if time.monotonic() < self._backlog.next_warning:
            return
        self._backlog.next_warning = time.monotonic() + _WARN_EVERY_SECONDS
        if largest := await self._db.row(_LARGEST, *self._service):
            queue, rows = largest
            log.warning(
                "inbox_held is full, so no new event is fetched; the largest queue has aggregate_id=%r rows=%d",
                self._db.decode(queue),
                rows,
            )

    def _may_have_rows(self) -> bool:
        return self._begins_queues or bool(self._access.queues)

    async def _find(self) -> Row | None:
        """Read a free first row from inbox_held: of this loop's last queue, or else of any queue if a search is due.

        A search of all queues reads each dead row, so it is rare.
        """
        queue = self._next_queue
        self._next_queue = None
        if queue is not None and (found := await self._db.row(_TAKE_FIRST, *self._service, queue, self._locks)):
            return self._row_of(found)
        is_due = self._must_search or time.monotonic() >= self._backlog.next_search
        return await self._search() if is_due and self._may_have_rows() else None

    async def _search(self) -> Row | None:
        """Search all queues for a free first row and return it, count their rows, and schedule the next search."""
        began = time.monotonic()
        self._backlog.next_search = began + _search_interval(0)  # so the other loops do not search meanwhile
        in_work = "{" + ",".join(map(str, self._backlog.in_work)) + "}"
        rows, *found = await self._db.row(_SEARCH, *self._service, in_work, self._locks)
        now = time.monotonic()
        self._backlog.search_interval = _search_interval(now - began)
        self._backlog.next_search = now + self._backlog.search_interval
        self._backlog.rows = rows
        row = None if found[0] is None else self._row_of(tuple(found))
        self._must_search = row is not None  # a replica that has died leaves several
        return row

    def _row_of(self, found: tuple[Any, ...]) -> Row:
        queue, place, failures = found[:3]
        event = Event.from_row(found[3:], self._db.decode)
        return Row(self._db.decode(queue), place, failures + 1, with_row_lock(self._locks ^ place), event)


def _queue_of(event: Event) -> str:
    return storable(event.aggregate_id or event.id)[:_KEY_LENGTH]


def _search_interval(duration: float) -> float:
    """Compute the seconds until the next search of the queues, from the duration of the last one.

    A slow search, as under an old snapshot, is repeated less often.
    """
    return min(0.5 + 50 * duration, 30)
