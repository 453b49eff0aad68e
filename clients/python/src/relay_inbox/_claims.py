"""Records an event's id in processed_events, inside the transaction of its effect."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from ._access import Access
from ._claim_statement import ANY_TIME, Turn, claim_statement
from ._connection import Connection
from ._database import Database, OutOfTurnError
from ._event import Event
from ._fingerprint import fingerprint_of, substitute_of

_KEY = "WHERE consumer = %s AND event_id = %s"
_READ_FINGERPRINT = f"SELECT fingerprint FROM processed_events {_KEY}"
_RENEW = f"UPDATE processed_events SET processed_at = now() {_KEY}"

# A restart can make a claim visible that no synchronous standby has, so a duplicate's commit must wait for the standby,
# too. It does if it has written WAL. The message needs no grant, and is rolled back so that no slot delivers it.
_WRITE_WAL = """DO $$BEGIN PERFORM pg_logical_emit_message(true, '', ''); RAISE insufficient_privilege;
    EXCEPTION WHEN insufficient_privilege THEN END$$"""
# Other replicas with the same duplicate wait for this lock, and not for the standby in commits of their own.
# A hang-up ends a session that waits for a lock, but not one that waits in its commit.
_LOCK_IF_STANDBY = """SELECT pg_advisory_xact_lock(hashtextextended(%s, 0))
    WHERE current_setting('synchronous_standby_names') <> ''
    AND EXISTS (SELECT FROM pg_language WHERE lanname = 'plpgsql' AND has_language_privilege(oid, 'USAGE'))"""


class Claims:
    """Records the ids of events in processed_events, and so recognises duplicates. One loop owns it."""

    def __init__(self, name: str, db: Database, access: Access) -> None:
        self._name = name
        self._db = db
        self._access = access

    @asynccontextmanager
    async def transaction(self, event: Event, turn: Turn) -> AsyncIterator[tuple[Connection, str | None]]:
        """Claim the event's id in a new transaction, run the block even for a duplicate, and commit, or raise
        OutOfTurnError if it is not the event's turn.

        The block gets the recorded id, or None for a duplicate.
        """
        fingerprint = self._fingerprint_of(event)
        sql, values = claim_statement(turn, self._name, event.id, fingerprint)
        async with self._db.transaction(sql, **values) as (tx, row):
            if not row:
                raise OutOfTurnError
            (inserted,) = row
            claimed_id = event.id if inserted else await self._resolve_conflict(event, fingerprint)
            yield tx, claimed_id

    async def rehearse(self, event: Event, turn: Turn) -> None:
        """Send the claim of a made-up event, and roll it back."""
        with suppress(OutOfTurnError):
            async with self.transaction(event, turn):
                raise OutOfTurnError

    async def claim(self, event: Event) -> str | None:
        """Record an event's id in the open transaction, and return the recorded id, or None for a duplicate.

        The recorded id is a substitute if a different event has used the event's own id.
        """
        fingerprint = self._fingerprint_of(event)
        is_new = await self._insert(event.id, fingerprint)
        return event.id if is_new else await self._resolve_conflict(event, fingerprint)

    async def _resolve_conflict(self, event: Event, fingerprint: bytes | None) -> str | None:
        """Decide whether an event with a known id is a duplicate, and claim a substitute id for it if it is not.

        Return None for a duplicate, and otherwise the substitute id that it has claimed.
        """
        substitute = substitute_of(event, fingerprint, await self._stored_fingerprint(event)) if fingerprint else None
        # A prune must keep the plain id while the stream has this message, because `relay verify` looks for it.
        if substitute or event.is_repaired:
            await self._renew(event.id)
        if substitute:
            if await self._insert(substitute, None):
                return substitute
            if event.is_repaired:
                await self._renew(substitute)
        has_standby = await self._db.row(_LOCK_IF_STANDBY, f"relay inbox {self._name} {event.id}")
        if has_standby:
            await self._db.execute(_WRITE_WAL)
        return None

    async def _insert(self, event_id: str, fingerprint: bytes | None) -> bool:
        """Insert an id into processed_events unless it is there, and tell whether it was new."""
        sql, values = claim_statement(ANY_TIME, self._name, event_id, fingerprint)
        (inserted,) = await self._db.row(sql, **values)
        return bool(inserted)

    async def _renew(self, event_id: str) -> None:
        """Move a recorded id's processed_at to now, so that the id outlives the new message in the stream."""
        if self._access.renewals:
            await self._db.execute(_RENEW, self._name, event_id)

    def _fingerprint_of(self, event: Event) -> bytes | None:
        return fingerprint_of(event) if self._access.fingerprints else None

    async def _stored_fingerprint(self, event: Event) -> bytes | None:
        row = await self._db.row(_READ_FINGERPRINT, self._name, event.id)
        return row[0] if row else None
