"""The dead letters in inbox_dead, and the requests of `relay inbox retry` and `redeliver`."""

from dataclasses import dataclass

from ._access import Access
from ._adapters import as_bytes
from ._config import Config
from ._database import Database
from ._event import COLUMNS, SELECTED, Event, storable
from ._locks import short_waits
from ._partitions import pattern_of
from ._subjects import as_regex

_STORE = f"""INSERT INTO inbox_dead (consumer, {COLUMNS}, reason, attempts)
    VALUES (%s, %s, %s, %s, %s, %s::jsonb, %s, %s, %s)"""
# A request for a retry is a negative number of attempts.
# Several calls of serve can share a name, each with its own stream. So a dead letter of another stream is retried
# here only if this call has a handler for its subject.
_FIND_REQUEST = f"""SELECT {as_bytes("event_id")}, attempts FROM inbox_dead
    WHERE consumer = %s AND attempts < 0 AND (stream = %s OR subject ~ %s) ORDER BY stream_sequence LIMIT 1"""
_REQUEST = "WHERE consumer = %s AND event_id = %s AND attempts = %s"
_RESTORE_CLAIM = """INSERT INTO processed_events (consumer, event_id) VALUES (%s, %s)
    ON CONFLICT (consumer, event_id) DO NOTHING"""
_TAKE_REQUEST = f"DELETE FROM inbox_dead {_REQUEST} RETURNING {SELECTED}"
_END_REQUEST = f"UPDATE inbox_dead SET attempts = -attempts, failed_at = now(), reason = %s {_REQUEST}"


@dataclass(frozen=True)
class Request:
    """One request to retry a dead letter. A later `relay inbox retry` of the same event has other attempts."""

    event_id: str
    attempts: int

    @property
    def label(self) -> str:
        """The event's id, as the log shows it."""
        return f"event_id={self.event_id!r}"


class DeadLetters:
    """Stores a service's dead letters, and finds, takes and ends the requests to retry them. One loop owns it."""

    def __init__(self, config: Config, db: Database, access: Access) -> None:
        self._name = config.name
        self._stream = config.stream
        self._handled = "|".join(as_regex(pattern_of(subject)) for subject in config.handlers)
        self._db = db
        self._access = access

    async def store(self, event: Event, reason: str, attempts: int) -> None:
        await self._db.execute(_STORE, self._name, *event.to_row(), self._spell(reason), attempts)

    async def find_request(self) -> Request | None:
        """Look up the oldest dead letter in inbox_dead whose retry is requested, and return that request, if any."""
        row = await self._db.row(_FIND_REQUEST, self._name, self._stream, self._handled)
        return Request(self._db.decode(row[0]), row[1]) if row else None

    async def take_request(self, request: Request) -> Event | None:
        """Delete a request's dead letter in the open transaction and return its event, or return None if another
        replica has served the request.

        Raise OutOfTurnError if that replica is still serving it.
        """
        async with short_waits(self._db):
            await self._db.execute(_RESTORE_CLAIM, self._name, request.event_id)  # a replay or a prune can delete it
            row = await self._db.row(_TAKE_REQUEST, self._name, request.event_id, request.attempts)
        return Event.from_row(row, self._db.decode) if row else None

    async def end_request(self, request: Request, reason: str) -> None:
        """Turn a request whose retry has failed back into a plain dead letter, with the new reason.

        Raise OutOfTurnError if another replica is serving the request.
        """
        async with self._db.bookkeeping(), short_waits(self._db):
            await self._db.execute(_END_REQUEST, self._spell(reason), self._name, request.event_id, request.attempts)

    def _spell(self, reason: str) -> str:
        """Convert a failure's reason to text that the database can store, which outside UTF8 is ASCII with escapes."""
        text = storable(reason)
        return text if self._access.unicode else text.encode("ascii", "backslashreplace").decode()
