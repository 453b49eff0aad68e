"""Records an event's id in processed_events, inside the transaction of its effect."""

from ._access import Access
from ._database import Database
from ._event import Event
from ._fingerprint import collide, fingerprint_of, qualified_id

_KEY = "WHERE consumer = %s AND event_id = %s"
# With the key as its target, a claim fails if that key is dropped, or if another key would hide the event.
# A dead letter whose claim was deleted, as for a replay, goes too, because its retry would repeat the effect.
_CLAIM = f"""WITH claimed AS (INSERT INTO processed_events {{row}} ON CONFLICT (consumer, event_id) DO NOTHING RETURNING 1),
    revived AS (DELETE FROM inbox_dead {_KEY} AND EXISTS (TABLE claimed)) TABLE claimed"""
_PLAIN_CLAIM = _CLAIM.format(row="(consumer, event_id) VALUES (%s, %s)")
_FINGERPRINTED_CLAIM = _CLAIM.format(row="(consumer, event_id, fingerprint) VALUES (%s, %s, %s)")
_READ_FINGERPRINT = f"SELECT fingerprint FROM processed_events {_KEY}"
_RENEW = f"UPDATE processed_events SET processed_at = now() {_KEY}"

# A restart can make a claim visible that no synchronous standby has, so a duplicate's commit must wait for the standby,
# too. It does if it has written WAL. The message needs no grant, and is rolled back so that no slot delivers it.
_WRITE_WAL = """DO $$BEGIN PERFORM pg_logical_emit_message(true, '', ''); RAISE insufficient_privilege;
    EXCEPTION WHEN insufficient_privilege THEN END$$"""
# Other replicas wait for this lock, where a hang-up ends their sessions, and not in their own commits.
_LOCK_IF_STANDBY = """SELECT pg_advisory_xact_lock(hashtextextended(%s, 0))
    WHERE current_setting('synchronous_standby_names') <> ''
    AND EXISTS (SELECT FROM pg_language WHERE lanname = 'plpgsql' AND has_language_privilege(oid, 'USAGE'))"""


class Claims:
    """One loop owns it."""

    def __init__(self, name: str, db: Database, access: Access) -> None:
        self._name = name
        self._db = db
        self._access = access

    async def claim(self, event: Event) -> str | None:
        """Return the recorded id, or None for a duplicate. It is not the event's own if another source has used that."""
        fingerprint = fingerprint_of(event) if self._access.fingerprints else None
        if await self._insert(event, event.id, fingerprint):
            return event.id
        if fingerprint and collide(fingerprint, await self._stored_fingerprint(event)):
            substitute = qualified_id(event)
            if await self._insert(event, substitute, None):
                return substitute
        has_standby = await self._db.row(_LOCK_IF_STANDBY, f"relay inbox {self._name} {event.id}")
        if has_standby:
            await self._db.execute(_WRITE_WAL)
        return None

    async def _insert(self, event: Event, event_id: str, fingerprint: bytes | None) -> bool:
        key = (self._name, event_id)
        if fingerprint:
            claimed = await self._db.row(_FINGERPRINTED_CLAIM, *key, fingerprint, *key)
        else:
            claimed = await self._db.row(_PLAIN_CLAIM, *key, *key)
        if claimed:
            return True
        if event.is_repaired and self._access.renewals:  # the id must outlive a repair's copy, too
            await self._db.execute(_RENEW, *key)
        return False

    async def _stored_fingerprint(self, event: Event) -> bytes | None:
        row = await self._db.row(_READ_FINGERPRINT, self._name, event.id)
        return row[0] if row else None
