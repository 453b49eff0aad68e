"""Tells apart two events to which different sources have given one id. The bytes are those that Go stores."""

import re
import struct
from datetime import datetime, timedelta, timezone

from ._event import Event, storable

_LAYOUT = struct.Struct(">QQq")  # the hashes of source and content, and the commit in microseconds or 0
_POSITION = re.compile(r"([^ @]+)@([^ ]+) [0-9A-Fa-f]{1,8}/[0-9A-Fa-f]{1,8} [0-9]+")
_UUID = re.compile(r"(?=.{36}$)[0-9A-Fa-f]*(-[0-9A-Fa-f]*){4}")
_EPOCH = datetime.fromtimestamp(0, timezone.utc)


def fingerprint_of(event: Event) -> bytes | None:
    """Return the bytes that identify an event's source, content and commit, or None if it gets no fingerprint.

    An id that is a UUID needs none, and only a relay tells the source of a message.
    """
    if not event.headers.get("Relay-Position") or _UUID.fullmatch(event.id):
        return None
    committed_at = None if event.is_repaired else event.committed_at  # a repair may only estimate it
    committed = ((committed_at or _EPOCH) - _EPOCH) // timedelta(microseconds=1)
    source = _hash(_source_of(event).encode())
    content = _hash(storable(event.aggregate_id).encode(), event.payload)
    return _LAYOUT.pack(source, content, committed)


def collide(own: bytes, stored: bytes | None) -> bool:
    """Tell whether two fingerprints under one id belong to different events.

    A source's own ids are unique. The same event can come from another slot, with the same content and commit.
    """
    if stored is None or len(stored) != _LAYOUT.size:
        return False
    source, content, committed = _LAYOUT.unpack(own)
    other_source, other_content, other_committed = _LAYOUT.unpack(stored)
    is_other_commit = 0 not in (committed, other_committed) and committed != other_committed
    return bool(source != other_source and (content != other_content or is_other_commit))


def qualified_id(event: Event) -> str:
    """Return the id under which an event is recorded if another source has used its id first."""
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
