"""Tells apart two events that have the same id. The bytes are those that Go stores."""

import re
import struct
from datetime import datetime, timedelta, timezone

from ._event import Event, storable

_LAYOUT = struct.Struct(">QQq")  # the hashes of source and content, and the commit in microseconds or 0
_POSITION = re.compile(r"([^ @]+)@([^ ]+) [0-9A-Fa-f]{1,8}/[0-9A-Fa-f]{1,8} [0-9]+")
_UUID = re.compile(r"(?=.{36}$)[0-9A-Fa-f]*(-[0-9A-Fa-f]*){4}")
_SERIAL = re.compile(r"[0-9]+")
_EPOCH = datetime.fromtimestamp(0, timezone.utc)


def fingerprint_of(event: Event) -> bytes | None:
    """Pack an event's source, aggregate, payload and commit time into 24 bytes, or return None if its id is a UUID or
    it has no header Relay-Position.

    An id that is a UUID needs no fingerprint, and only a relay tells the source of a message.
    """
    if not event.headers.get("Relay-Position") or _UUID.fullmatch(event.id):
        return None
    committed_at = None if event.is_repaired else event.committed_at  # a repair may only estimate it
    committed = ((committed_at or _EPOCH) - _EPOCH) // timedelta(microseconds=1)
    source = _hash(_source_of(event).encode())
    content = _hash(storable(event.aggregate_id).encode(), event.payload)
    return _LAYOUT.pack(source, content, committed)


def substitute_of(event: Event, own: bytes, stored: bytes | None) -> str | None:
    """Compare two fingerprints of one id, and return a longer id if they show two events, or None for a duplicate.

    own is the event's fingerprint, and stored is the one that is recorded with its id.
    """
    if stored is None or len(stored) != _LAYOUT.size:
        return None
    source, content, committed = _LAYOUT.unpack(own)
    other_source, other_content, other_committed = _LAYOUT.unpack(stored)
    is_other_content = content != other_content
    is_other_commit = committed not in (0, other_committed)
    if source != other_source:
        # The same event can come from another slot, with the same content and commit.
        is_other_event = is_other_content or (is_other_commit and other_committed != 0)
        return qualified_id(event) if is_other_event else None
    # A source repeats an id by accident only if its sequence begins again. A row that is sent again keeps its content,
    # and a repair's copy, which has no time, can be of a row that was updated.
    is_reissued = _SERIAL.fullmatch(event.id) and is_other_content and is_other_commit
    return f"{qualified_id(event)} {content:016x}" if is_reissued else None


def qualified_id(event: Event) -> str:
    """Build the id "ID from SOURCE", under which an event is recorded if another source has used its id first."""
    return f"{event.id} from {_source_of(event)}"


def _source_of(event: Event) -> str:
    """Return the source of an event as SLOT@SYSTEM, from its header Relay-Position."""
    match = _POSITION.fullmatch(storable(event.headers["Relay-Position"]))
    slot, system = match.groups() if match else ("", "")  # all malformed positions count as one source
    return f"{slot.removesuffix('_repair')}@{system}"


def _hash(*parts: bytes) -> int:
    """Return the 64-bit FNV-1a hash of the parts, each followed by a NUL."""
    value = 0xCBF29CE484222325
    for part in parts:
        for byte in part + b"\0":
            value = ((value ^ byte) * 0x100000001B3) & 0xFFFFFFFFFFFFFFFF
    return value
