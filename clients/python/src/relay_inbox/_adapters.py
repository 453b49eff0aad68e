"""Converts the values of the package's own statements, whatever adapters and encoding the application has chosen.

Handlers depend on both, so the connection keeps them, and the package has cursors of its own.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import psycopg
from psycopg import postgres
from psycopg.abc import Buffer
from psycopg.adapt import AdaptersMap, Dumper, Loader
from psycopg.rows import tuple_row

Cursor = psycopg.AsyncCursor[tuple[Any, ...]]
Values = tuple[object, ...] | Mapping[str, object]


async def execute(connection: psycopg.AsyncConnection[Any], sql: str, values: Values, *, quote: bool) -> Cursor:
    """Run SQL on a cursor with psycopg's default adapters, and return that cursor.

    With quote, the values become part of the text. So they do if the connection's encoding lacks one of their
    characters, because only a literal can have an escape.
    """
    sendable: Values
    if isinstance(values, Mapping):
        sendable = {name: _sendable(connection, value) for name, value in values.items()}
        has_escapes = any(isinstance(value, _Unencodable) for value in sendable.values())
    else:
        sendable = tuple(_sendable(connection, value) for value in values)
        has_escapes = any(isinstance(value, _Unencodable) for value in sendable)
    cursor_class = _QuotingCursor if quote or has_escapes else _BindingCursor
    return await cursor_class(connection, row_factory=tuple_row).execute(sql, sendable or None)


def as_bytes(column: str) -> str:
    """Return the SQL that selects a column's text as bytes, for `decode`.

    PostgreSQL refuses to send text with a character that the connection's encoding lacks.
    """
    return f"convert_to({column}::text, CASE getdatabaseencoding() WHEN 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END)"


def decode(connection: psycopg.AsyncConnection[Any], data: bytes) -> str:
    """Decode the bytes that `as_bytes` has selected into text.

    A database in SQL_ASCII has the bytes that its client has sent.
    """
    is_raw = connection.pgconn.parameter_status(b"server_encoding") == b"SQL_ASCII"
    return data.decode(_encoding_of(connection) if is_raw else "utf-8", errors="replace")


def _encoding_of(connection: psycopg.AsyncConnection[Any]) -> str:
    """Return the codec with which psycopg sends text on this connection."""
    encoding = connection.info.encoding
    return "utf-8" if encoding == "ascii" else encoding


@dataclass(frozen=True)
class _Unencodable:
    """Text with a character that the connection's encoding lacks."""

    text: str


def _sendable(connection: psycopg.AsyncConnection[Any], value: object) -> object:
    """Return the value, marked as _Unencodable if it is text that the connection cannot send as it is."""
    if isinstance(value, str) and not value.isascii():
        try:
            value.encode(_encoding_of(connection))
        except UnicodeEncodeError:
            return _Unencodable(value)
    return value


class _EscapingDumper(Dumper):
    """Writes text as a literal of Unicode escapes."""

    def dump(self, obj: _Unencodable) -> bytes:
        return "".join(f"\\U{ord(character):08x}" for character in obj.text).encode()

    def quote(self, obj: _Unencodable) -> bytes:
        return b"E'" + self.dump(obj) + b"'"


class _AsciiLoader(Loader):
    """Reads the text that is selected without `as_bytes`, which is ASCII. In SQL_ASCII, psycopg would return bytes."""

    def load(self, data: Buffer) -> str:
        return bytes(data).decode("ascii", errors="replace")


def _default_adapters() -> AdaptersMap:
    """Build a new map of psycopg's default adapters and the package's own, without reading the global map.

    The application may have changed the global adapters before this import.
    """
    adapters = AdaptersMap()
    postgres.register_default_types(adapters.types)
    postgres.register_default_adapters(adapters)
    adapters.register_dumper(_Unencodable, _EscapingDumper)
    adapters.register_loader("text", _AsciiLoader)
    return adapters


_ADAPTERS = _default_adapters()


class _BindingCursor(Cursor):
    """A cursor with the package's adapters, whose values PostgreSQL binds."""

    @property
    def adapters(self) -> AdaptersMap:
        return _ADAPTERS


class _QuotingCursor(psycopg.AsyncClientCursor[tuple[Any, ...]]):
    """A cursor with the package's adapters, which quotes its values into the text."""

    @property
    def adapters(self) -> AdaptersMap:
        return _ADAPTERS
