"""The dead letters in inbox_dead, and the requests of `relay inbox retry` and `redeliver`."""

from ._config import Config
from ._database import Database
from ._event import COLUMNS, SELECTED, Event, storable
from ._subjects import as_regex

_STORE = f"""INSERT INTO inbox_dead (consumer, {COLUMNS}, reason, attempts)
    VALUES (%s, %s, %s, %s, %s, %s::jsonb, %s, %s, %s)"""
# A request for a retry is a negative number of attempts.
# Several calls of serve can share a name, each with its own stream. So a dead letter of another stream is retried
# here only if this call has a handler for its subject.
_FIND_REQUEST = """SELECT event_id FROM inbox_dead
    WHERE consumer = %s AND attempts < 0 AND (stream = %s OR subject ~ %s) ORDER BY stream_sequence LIMIT 1"""
_REQUEST = "WHERE consumer = %s AND event_id = %s AND attempts < 0"
_RESTORE_CLAIM = """INSERT INTO processed_events (consumer, event_id) VALUES (%s, %s)
    ON CONFLICT (consumer, event_id) DO NOTHING"""
_TAKE_REQUEST = f"DELETE FROM inbox_dead {_REQUEST} RETURNING {SELECTED}"
_END_REQUEST = f"UPDATE inbox_dead SET attempts = -attempts, failed_at = now(), reason = %s {_REQUEST}"


class DeadLetters:
    """Stores a service's dead letters, and finds, takes and ends the requests to retry them. One loop owns it."""

    def __init__(self, config: Config, db: Database) -> None:
        self._name = config.name
        self._stream = config.stream
        self._handled = "|".join(map(as_regex, config.handlers))
        self._db = db

    async def store(self, event: Event, reason: str, attempts: int) -> None:
        await self._db.execute(_STORE, self._name, *event.to_row(), storable(reason), attempts)

    async def find_request(self) -> str | None:
        """Return the id of the oldest dead letter for which a retry is requested, if there is one."""
        row = await self._db.row(_FIND_REQUEST, self._name, self._stream, self._handled)
        return row[0] if row else None

    async def take_request(self, event_id: str) -> Event | None:
        """Delete a dead letter whose retry is requested, in the open transaction, and return its event.

        Return None if another replica has served the request.
        """
        await self._db.execute(_RESTORE_CLAIM, self._name, event_id)  # a replay or a prune may have deleted it
        row = await self._db.row(_TAKE_REQUEST, self._name, event_id)
        return Event.from_row(row) if row else None

    async def end_request(self, event_id: str, reason: str) -> None:
        """Turn a request whose retry has failed back into a plain dead letter, with the new reason."""
        async with self._db.bookkeeping():
            await self._db.execute(_END_REQUEST, storable(reason), self._name, event_id)
