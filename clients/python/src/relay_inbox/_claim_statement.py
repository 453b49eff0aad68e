"""The whole statement that claims an event: _CLAIM, with one of the three turns below in its first line."""

from collections.abc import Mapping
from dataclasses import dataclass, field

# The result is 1 for a new id, NULL for a known one, and no row if it is not the event's turn.
# With the key as its target, a claim fails if that key is dropped, or if another key would hide the event.
# A dead letter whose claim was deleted, as for a replay, goes too, because its retry would repeat the effect.
_CLAIM = """WITH turn AS ({turn}),
    claimed AS (
        INSERT INTO processed_events (consumer, event_id{fingerprint_column})
        SELECT %(consumer)s, %(event_id)s{fingerprint_value} FROM turn
        ON CONFLICT (consumer, event_id) DO NOTHING RETURNING 1),
    revived AS (
        DELETE FROM inbox_dead WHERE consumer = %(consumer)s AND event_id = %(event_id)s AND EXISTS (TABLE claimed))
    SELECT (TABLE claimed) FROM turn"""

_ANY_TIME = "SELECT"

_HAS_ROW_LOCK = "SELECT WHERE pg_try_advisory_xact_lock(%(lock)s)"

# This turn runs after BY_KEY and in the handler's transaction, so it resets both settings, with NULL. Its WITH only
# locks processed_events first, as a migration of the inbox's tables does, with which it could otherwise deadlock.
_HAS_NO_QUEUE = """WITH locked AS (SELECT FROM processed_events)
    SELECT set_config('enable_sort', NULL, true), set_config('jit', NULL, true)
    WHERE (SELECT place FROM inbox_held
        WHERE consumer = %(consumer)s AND stream = %(stream)s AND aggregate_id = %(queue)s
        ORDER BY place LIMIT 1) IS NULL"""

# inbox_held is usually empty, so its statistics do not make the planner prefer the index that has the aggregate.
# With enable_sort off, an unavoidable sort, as in a row policy, can cost enough to trigger JIT for each statement.
BY_KEY = "SET LOCAL enable_sort = off; SET LOCAL jit = off"


@dataclass(frozen=True)
class Turn:
    """A SELECT that returns one row if it is an event's turn, and otherwise none.

    Without that row nothing is inserted, so the loop does not wait for another loop's claim.
    """

    sql: str
    values: Mapping[str, object] = field(default_factory=dict)
    settings: tuple[str, ...] = ()  # the statements that must precede it


ANY_TIME = Turn(_ANY_TIME)


def with_row_lock(lock: int) -> Turn:
    """Build the Turn, a SELECT that gates a claim, which tries to take the advisory lock of a queued row."""
    return Turn(_HAS_ROW_LOCK, {"lock": lock})


def without_queue(stream: str, queue: str) -> Turn:
    """Build the Turn, a SELECT that gates a claim, which finds a row only if the given aggregate has no queue."""
    return Turn(_HAS_NO_QUEUE, {"stream": stream, "queue": queue}, settings=(BY_KEY,))


def claim_statement(
    turn: Turn, consumer: str, event_id: str, fingerprint: bytes | None
) -> tuple[str, dict[str, object]]:
    """Build the SQL, with its values by name, that claims an id in its turn and then deletes its old dead letter."""
    claim = _CLAIM.format(
        turn=turn.sql,
        fingerprint_column=", fingerprint" if fingerprint else "",
        fingerprint_value=", %(fingerprint)s" if fingerprint else "",
    )
    values = {"consumer": consumer, "event_id": event_id, "fingerprint": fingerprint, **turn.values}
    return "; ".join([*turn.settings, claim]), values
