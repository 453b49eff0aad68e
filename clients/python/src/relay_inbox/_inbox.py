"""What becomes of an event: its effect, another attempt, or a dead letter. docs/any-language.md explains each step."""

import json
import logging
import re
from datetime import datetime

from nats.aio.msg import Msg

from ._attempt import Connection, call_handler
from ._config import Config
from ._database import Database
from ._errors import AttemptError, PermanentError
from ._message import Message
from ._subjects import covers

log = logging.getLogger("relay_inbox")

_EVENT = "WHERE consumer = %s AND event_id = %s"
_REGISTER = """INSERT INTO inbox_horizons (consumer) SELECT %s
    WHERE NOT EXISTS (SELECT FROM processed_events WHERE consumer = %s) ON CONFLICT DO NOTHING"""
# With the key as its target, a claim fails if that key is dropped, or if another key would hide the event.
_CLAIM = "INSERT INTO processed_events (consumer, event_id) VALUES (%s, %s) ON CONFLICT (consumer, event_id) DO NOTHING"
_RENEW = f"UPDATE processed_events SET processed_at = now() {_EVENT}"
_DELETE_DEAD = f"DELETE FROM inbox_dead {_EVENT}"
_STORE_DEAD = """INSERT INTO inbox_dead
    (consumer, event_id, stream, stream_sequence, subject, headers, payload, reason, attempts)
    VALUES (%s, %s, %s, %s, %s, %s::jsonb, %s, %s, %s)"""
# A request for a retry is a negative number of attempts.
_FIND_REQUEST = "SELECT event_id FROM inbox_dead WHERE consumer = %s AND attempts < 0 ORDER BY stream_sequence LIMIT 1"
_TAKE_REQUEST = f"{_DELETE_DEAD} AND attempts < 0 RETURNING subject, headers::text, payload"
_END_REQUEST = f"UPDATE inbox_dead SET attempts = -attempts, failed_at = now(), reason = %s {_EVENT} AND attempts < 0"

_LONGEST_ID = 2000  # bytes; an entry of an index has at most 2704


class Inbox:
    """One task owns it."""

    def __init__(self, config: Config, db: Database) -> None:
        self._config = config
        self._name = config.name
        self._db = db

    async def register(self) -> None:
        """Tell `relay verify` that a service without acks has pruned no ids."""
        await self._db.execute(_REGISTER, self._name, self._name)

    async def handle(self, delivery: Msg) -> None:
        """Answer JetStream after the transaction has ended. After an outage, the event comes again unanswered."""
        message = _message_of(delivery)
        try:
            await self._attempt(delivery)
        except AttemptError as failure:
            deliveries = delivery.metadata.num_delivered
            is_last = self._config.attempts is not None and deliveries >= self._config.attempts
            if not (failure.permanent or is_last):
                trace = failure.__cause__ if deliveries == 1 else None
                log.warning("event %r has failed, trying again: %r", message.id, str(failure), exc_info=trace)
                await delivery.nak(delay=1)
                return
            await self._store_dead(delivery, message, failure)
        await delivery.ack()

    async def retry_dead_letter(self) -> bool:
        """Serve the oldest request of `relay inbox retry` or `redeliver`. Return False if there is none."""
        request = await self._db.row(_FIND_REQUEST, self._name)
        if not request:
            return False
        (event_id,) = request
        try:
            await self._retry(event_id)
        except AttemptError as failure:
            await self._db.execute(_END_REQUEST, _storable(str(failure)), self._name, event_id)
            log.error("event %r stays a dead letter: %r", event_id, str(failure), exc_info=failure.__cause__)
        return True

    async def _attempt(self, delivery: Msg) -> None:
        message = _message_of(delivery)  # the handler's own copy, which it may change
        async with self._db.transaction() as tx:
            if not await self._claim(message) or self._precedes_start(message, delivery.metadata.timestamp):
                return
            if message.id != message.headers.get("Nats-Msg-Id"):
                raise AttemptError(
                    "no usable Nats-Msg-Id, so a duplicate would not be recognised"
                ) from PermanentError()
            await self._apply(tx, message)

    async def _retry(self, event_id: str) -> None:
        async with self._db.transaction() as tx:
            await self._db.execute(_CLAIM, self._name, event_id)  # a replay or a prune may have deleted its claim
            dead = await self._db.row(_TAKE_REQUEST, self._name, event_id)
            if not dead:  # another replica has served the request
                return
            subject, stored_headers, payload = dead
            headers = {name: values[0] for name, values in (json.loads(stored_headers) or {}).items() if values}
            message = Message(id=event_id, subject=subject, headers=headers, data=payload)
            if self._precedes_start(message, None):
                raise AttemptError("the event precedes the service's start time")
            await self._apply(tx, message)

    async def _claim(self, message: Message) -> bool:
        """Record the event's id, and return False for a duplicate."""
        claim = await self._db.execute(_CLAIM, self._name, message.id)
        if claim.rowcount == 1:
            await self._db.execute(_DELETE_DEAD, self._name, message.id)  # its retry would repeat the effect
            return True
        if "Relay-Repaired" in message.headers:  # the id must outlive a repair's copy, too
            await self._db.execute(_RENEW, self._name, message.id)
        return False

    async def _apply(self, tx: Connection, message: Message) -> None:
        for subject, handler in self._config.handlers.items():
            if covers(subject, message.subject):
                return await call_handler(tx, handler, message, self._config.timeout)
        reason = "no handler for the event's subject: run relay inbox retry once each replica has one"
        raise AttemptError(reason) from PermanentError()

    async def _store_dead(self, delivery: Msg, message: Message, failure: AttemptError) -> None:
        meta = delivery.metadata
        headers = json.dumps({_storable(name): [_storable(value)] for name, value in message.headers.items()})
        source = (meta.stream, meta.sequence.stream, _storable(message.subject), headers, message.data)
        reason = _storable(str(failure))
        async with self._db.transaction():
            if not await self._claim(message):
                return
            await self._db.execute(_STORE_DEAD, self._name, message.id, *source, reason, meta.num_delivered)
        trace = None if failure.permanent else failure.__cause__
        log.error("event %r is a dead letter: %r", message.id, reason, exc_info=trace)

    def _precedes_start(self, message: Message, stored_at: datetime | None) -> bool:
        """The time of the commit decides, because a repair stores old events with new times."""
        if self._config.start_time is None:
            return False
        moment = _committed_at(message) or stored_at
        return moment is not None and moment < self._config.start_time


def _committed_at(message: Message) -> datetime | None:
    text = message.headers.get("Relay-Committed-At", "")
    try:
        return datetime.strptime(text, "%Y-%m-%dT%H:%M:%S.%f%z" if "." in text else "%Y-%m-%dT%H:%M:%S%z")
    except ValueError:
        return None


def _message_of(delivery: Msg) -> Message:
    headers = dict(delivery.headers or {})
    event_id = headers.get("Nats-Msg-Id", "")
    fits_the_key = event_id == _storable(event_id) and 0 < len(event_id.encode()) <= _LONGEST_ID
    if not fits_the_key:  # relay verify looks for this form
        event_id = f"{delivery.metadata.stream} message {delivery.metadata.sequence.stream}"
    return Message(id=event_id, subject=delivery.subject, headers=headers, data=delivery.data)


def _storable(text: str) -> str:
    """Replace the characters that PostgreSQL refuses."""
    return re.sub("[\0\ud800-\udfff]", "\ufffd", text)
