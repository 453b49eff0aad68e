"""An event as the inbox's tables keep it."""

import json
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from ._adapters import as_bytes
from ._message import Message

# The columns that inbox_dead and inbox_held share, for `to_row` and for `from_row`.
COLUMNS = "event_id, stream, stream_sequence, subject, headers, payload"
SELECTED = ", ".join([*map(as_bytes, ("event_id", "stream", "subject", "headers")), "stream_sequence", "payload"])

_TIME = re.compile(r"(\d{4}-\d\d-\d\dT(?:[01]\d|2[0-3]):\d\d:\d\d)(?:\.(\d{1,6})\d*)?(Z|[+-]\d\d:\d\d)")


@dataclass(frozen=True)
class Event:
    id: str
    stream: str
    sequence: int
    subject: str
    headers: Mapping[str, str]
    payload: bytes

    @property
    def aggregate_id(self) -> str:
        return self.headers.get("Relay-Aggregate-Id", "")

    @property
    def is_repaired(self) -> bool:
        return bool(self.headers.get("Relay-Repaired"))

    @property
    def committed_at(self) -> datetime | None:
        return parse_time(self.headers.get("Relay-Committed-At"))

    @property
    def label(self) -> str:
        """The event's id and aggregate, as the log shows them."""
        return f"event_id={self.id!r} aggregate_id={self.aggregate_id!r}"

    def to_message(self) -> Message:
        """Return the event as the Message that a handler gets.

        It is a copy, so that nothing that the handler changes reaches a dead letter.
        """
        return Message(id=self.id, subject=self.subject, headers=dict(self.headers), data=self.payload)

    def to_row(self) -> tuple[object, ...]:
        lists = {storable(name): [storable(value)] for name, value in self.headers.items()}
        headers = json.dumps(lists, ensure_ascii=False)  # in SQL_ASCII, jsonb refuses Unicode escapes
        return self.id, self.stream, self.sequence, storable(self.subject), headers, self.payload

    @classmethod
    def from_row(cls, row: tuple[Any, ...], decode: Callable[[bytes], str]) -> "Event":
        event_id, stream, subject, stored_headers = map(decode, row[:4])
        sequence, payload = row[4:]
        headers = {name: values[0] for name, values in (json.loads(stored_headers) or {}).items() if values}
        return cls(event_id, stream, sequence, subject, headers, payload)


def storable(text: str) -> str:
    """Return the text with U+FFFD in place of each character that PostgreSQL refuses."""
    return re.sub("[\0\ud800-\udfff]", "\ufffd", text)


def parse_time(text: str | None) -> datetime | None:
    """Parse a time in RFC 3339 to the microsecond, or return None if it is malformed.

    In Python 3.10, fromisoformat takes neither a Z nor every length of a fraction.
    """
    match = _TIME.fullmatch(text or "")
    if not match:
        return None
    seconds, fraction, zone = match.groups("")
    try:
        return datetime.fromisoformat(f"{seconds}.{fraction.ljust(6, '0')}{zone.replace('Z', '+00:00')}")
    except ValueError:
        return None
