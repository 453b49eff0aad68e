"""Records the service's subjects in inbox_consumers.history, in the format of Go's inboxrow.History.

JetStream keeps a consumer's position when its filter changes, and forgets the former filter. By this record,
`relay verify` and the watcher tell a lost event from one that was never meant for the service.

Each entry of "filters" is a span of time with one filter. Its key "lacking" has the handlers' subjects that this filter
skips. Once the filter gets such a subject, those entries get it too, so that the skipped events count as lost.
"""

import json
import logging
from typing import Any

import psycopg

from ._adapters import as_bytes
from ._config import Config
from ._database import Database
from ._event import parse_time
from ._partitions import Durable
from ._subjects import uncovered

log = logging.getLogger("relay_inbox")

_MAY_RECORD = """SELECT bool_and(has_table_privilege(attrelid, privilege))
    FROM pg_attribute, unnest('{SELECT,INSERT,UPDATE}'::text[]) privilege
    WHERE attrelid = to_regclass('inbox_consumers') AND attname = 'history'"""
_LOAD = f"SELECT (SELECT {as_bytes('history')} FROM inbox_consumers WHERE stream = %s AND durable = %s)"
_SAVE = """INSERT INTO inbox_consumers AS c (stream, durable, consumer, history) VALUES (%s, %s, %s, %s::jsonb)
    ON CONFLICT (stream, durable) DO UPDATE SET consumer = excluded.consumer, history = excluded.history
    WHERE c.history IS NOT DISTINCT FROM %s::jsonb"""
_REFUSALS = ("23", "42", "P0")  # the classes of SQLSTATE of a constraint, a policy and a trigger

_MOST_TRIES = 5
_MOST_FILTERS = 100
_CONFIRM_SECONDS = 30  # how often a replica confirms that it has the handler of a lacking subject
_FORGET_SECONDS = 3600  # without a confirmation, after which the service no longer has that handler

Json = dict[str, Any]


class History:
    """Records in inbox_consumers which subjects each JetStream consumer's filter has had. The loops share it."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._former_filters: dict[str, list[str]] = {}  # of each consumer, at this replica's previous check
        self._warned = False

    async def record(self, db: Database, durable: Durable, info: Any) -> None:
        """Add the consumer's present filter and position to its history in inbox_consumers.

        It writes nothing if nothing has changed, or if the role may not.
        """
        (may_record,) = await db.row(_MAY_RECORD)
        if not may_record:
            self._warn("the role needs SELECT, INSERT and UPDATE on inbox_consumers, with its column history")
            return
        try:
            for _ in range(_MOST_TRIES):
                if await self._save(db, durable, info):
                    self._former_filters[durable.name] = _filter_of(info)
                    return
        except psycopg.Error as err:
            if not (err.sqlstate or "").startswith(_REFUSALS):
                raise
            self._warn(str(err.diag.message_primary))

    async def _save(self, db: Database, durable: Durable, info: Any) -> bool:
        """Load, update and save the history, and return False if another replica has changed the row meanwhile."""
        config = self._config
        (data,) = await db.row(_LOAD, config.stream, durable.name)
        column = None if data is None else db.decode(data)
        stored = json.loads(column or "null") or {}
        history = _updated(stored, info, durable.subjects, self._former_filters.get(durable.name))
        if history == stored:
            return True
        text = json.dumps(history, ensure_ascii=False)  # in SQL_ASCII, jsonb refuses Unicode escapes
        saved = await db.execute(_SAVE, config.stream, durable.name, config.name, text, column)
        return saved.rowcount == 1

    def _warn(self, reason: str) -> None:
        if not self._warned:
            log.warning("cannot record the service's subjects, so no alert tells of a skipped one: %s", reason)
        self._warned = True


def _updated(stored: Json, info: Any, handled: list[str], former_filter: list[str] | None) -> Json:
    """Return the consumer's history of filters with its last entry extended to the present position, or with a new
    entry if the filter has changed or skips a different set of the handlers' subjects.
    """
    if _is_outdated(info, stored):
        return stored
    history = _history_of(info, stored)
    present = _filter_of(info)
    now = {"sequence": info["delivered"]["stream_seq"], "at": info["ts"]}
    entry: Json = {"subjects": present, "first": now, "last": now}

    # Without "first", an entry holds since the consumer's creation.
    oldest = entry if info["delivered"]["consumer_seq"] else {"subjects": present, "last": now}
    filters = history.get("filters") or [oldest]
    lacked = filters[-1].get("lacking", {})
    lacking = _lacking(lacked, present, handled, now["at"])
    for subject in lacked:
        if not uncovered([subject], present):
            filters = [_backdated(earlier, subject, lacked[subject]["since"]) for earlier in filters]

    latest = dict(filters[-1])
    has_advanced = now["sequence"] > latest.get("last", {}).get("sequence", 0)
    if _subjects_of(latest) == present and lacking.keys() == lacked.keys():
        if has_advanced:
            latest["last"] = now
        if lacking:
            latest["lacking"] = lacking
        return history | {"filters": [*filters[:-1], latest]}

    # After a restore of the database, the filter may have been wider for long, and those events' effects are lost.
    widened_unseen = former_filter in (None, present) and uncovered(present, _subjects_of(latest))
    gap = {"after_gap": True} if widened_unseen and has_advanced else {}
    return history | {"filters": [*filters, entry | gap | {"lacking": lacking}][-_MOST_FILTERS:]}


def _is_outdated(info: Any, stored: Json) -> bool:
    """Tell whether the given history has a newer consumer or filter than the info, as another replica can record."""
    latest = _latest_of(stored)
    if "last" not in latest or _seconds(latest["last"]["at"]) <= _seconds(info["ts"]):
        return False
    return not _has_same_creation(info, stored) or _subjects_of(latest) != _filter_of(info)


def _history_of(info: Any, stored: Json) -> Json:
    """Return the given history if it is about this consumer, and an empty one if the consumer was recreated."""
    if _has_same_creation(info, stored):
        return stored
    # A move of the stream gives a consumer a new time of creation, but keeps its position.
    recorded = _latest_of(stored).get("last", {}).get("sequence", 0)
    has_moved = info["delivered"]["consumer_seq"] > 0 and info["delivered"]["stream_seq"] >= recorded > 0
    return (stored if has_moved else {}) | {"created": info["created"]}


def _has_same_creation(info: Any, stored: Json) -> bool:
    """Tell whether the consumer and the stored history have the same time of creation, within a second.

    An older NATS server reports a slightly later time after its first restart.
    """
    return "created" in stored and abs(_seconds(stored["created"]) - _seconds(info["created"])) <= 1


def _lacking(lacked: Json, present: list[str], handled: list[str], now: str) -> Json:
    """Return the handlers' subjects that the filter skips, each with the times when a replica first and last reported
    its handler, and without those that no replica has reported for an hour.

    During a rollout, an old replica keeps the subjects that a new one has reported, although it lacks their handlers.
    """
    lacking = {}
    for subject in uncovered([*lacked, *handled], present):
        span = lacked.get(subject, {"since": now, "confirmed": now})
        age = _seconds(now) - _seconds(span["confirmed"])
        if subject in handled and age >= _CONFIRM_SECONDS:
            lacking[subject] = span | {"confirmed": now}
        elif age < _FORGET_SECONDS:
            lacking[subject] = span
    return lacking


def _backdated(entry: Json, subject: str, since: str) -> Json:
    """Return a history entry with the subject added to its filter if its "lacking" has that subject since exactly the
    given time, and otherwise unchanged.

    Another time means that the subject was lacking for an earlier handler, which is forgotten.
    """
    if entry.get("lacking", {}).get(subject, {}).get("since") != since:
        return entry
    return entry | {"subjects": sorted([*entry["subjects"], subject])}


def _latest_of(history: Json) -> Json:
    filters: list[Json] = history.get("filters") or [{}]
    return filters[-1]


def _filter_of(info: Any) -> list[str]:
    return sorted(info["config"].get("filter_subjects") or [info["config"].get("filter_subject") or ">"])


def _subjects_of(entry: Json) -> list[str]:
    return sorted(entry.get("subjects") or [">"])


def _seconds(time: str) -> float:
    parsed = parse_time(time)
    return parsed.timestamp() if parsed else 0
