"""The arguments of `serve`, and their checks. No error quotes a URL, which can have a password."""

import inspect
import itertools
import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any
from urllib.parse import unquote, urlsplit

import psycopg
from psycopg.conninfo import conninfo_to_dict

from ._message import Handler
from ._subjects import is_pattern, overlap

_LONGEST_TIMEOUT = 86_400

# Without these, a host that vanishes blocks for many minutes. The URL can override them.
_DATABASE_DEFAULTS = {
    "target_session_attrs": "read-write",
    "connect_timeout": 3,
    "keepalives_idle": 5,
    "keepalives_interval": 1,
    "keepalives_count": 5,
    "tcp_user_timeout": 10_000,
}


@dataclass(frozen=True)
class Config:
    name: str
    stream: str
    handlers: Mapping[str, Handler]
    attempts: int | None
    timeout: float
    start_time: datetime | None
    prune_older_than: timedelta | None

    def __post_init__(self) -> None:
        _check_name("name", self.name)
        _check_name("stream", self.stream)
        _check_handlers(self.handlers)
        if self.attempts is not None and not (isinstance(self.attempts, int) and self.attempts >= 1):
            raise ValueError(f"attempts is {self.attempts!r}: want an integer from 1, or None for no limit")
        if not (isinstance(self.timeout, int | float) and 0 < self.timeout <= _LONGEST_TIMEOUT):
            raise ValueError(f"timeout is {self.timeout!r}: want a positive number of seconds, up to a day")
        start = self.start_time
        if start is not None and not (isinstance(start, datetime) and start.tzinfo):
            raise ValueError(f"start_time is {start!r}: want a datetime with a time zone")
        age = self.prune_older_than
        if age is not None and not (isinstance(age, timedelta) and age > timedelta(minutes=1)):
            raise ValueError(f"prune_older_than is {age!r}: want a timedelta that exceeds the stream's max_age")


def _check_name(argument: str, name: object) -> None:
    if not (isinstance(name, str) and re.fullmatch(r"[^\s\0.*>/\\]{1,255}", name)):
        raise ValueError(f"{argument} is {name!r}: want a name without spaces and without . * > / \\")


def _check_handlers(handlers: object) -> None:
    if not (isinstance(handlers, Mapping) and handlers):
        raise ValueError("handlers: want a dict with a handler for at least one subject")
    for subject, handler in handlers.items():
        if not (isinstance(subject, str) and is_pattern(subject)):
            raise ValueError(f"handlers: {subject!r} is no NATS subject")
        if "{partition" in subject:
            raise ValueError(f"handlers: only Go fills in the partition of {subject!r}: write * in its place")
        if not _is_handler(handler):
            raise ValueError(
                f"handlers: that of {subject!r} must be an async def of (tx, message), or a functools.partial"
            )
    for one, other in itertools.combinations(handlers, 2):
        if overlap(one, other):
            raise ValueError(f"handlers: {one!r} and {other!r} overlap, but an event can have only one handler")


def _is_handler(handler: Any) -> bool:
    try:
        inspect.signature(handler, follow_wrapped=False).bind("tx", "message")
    except (TypeError, ValueError):
        return False
    return any(map(inspect.iscoroutinefunction, (handler, inspect.unwrap(handler), handler.__call__)))


def database_parameters(url: object) -> dict[str, Any]:
    malformed = ValueError("database_url: want postgres://USER:PASSWORD@HOST/DATABASE, with a percent-encoded password")
    if not (isinstance(url, str) and url):
        raise malformed
    try:
        parameters = conninfo_to_dict(url)
    except (psycopg.Error, ValueError):
        raise malformed from None
    # An unescaped @ or / moves a part of the password into these, which the log would show.
    if any("@" in str(parameters.get(key, "")) for key in ("host", "port", "dbname")):
        raise malformed
    return _DATABASE_DEFAULTS | parameters


def nats_parameters(urls: object) -> dict[str, Any]:
    malformed = ValueError("nats_url: want nats://HOST:PORT, or several with commas; percent-encode a password")
    if not isinstance(urls, str):
        raise malformed
    # By default the client needs six minutes to notice a silent server, and stops reconnecting after 60 attempts.
    parameters: dict[str, Any] = {"servers": [], "ping_interval": 3, "max_reconnect_attempts": -1}
    for text in map(str.strip, urls.split(",")):
        try:
            url = urlsplit(text if "://" in text else f"nats://{text}")
            has_address = url.hostname and url.port != 0 and "@" not in url.path + url.query + url.fragment
        except ValueError:
            raise malformed from None
        if not has_address or url.scheme not in ("nats", "tls", "ws", "wss"):
            raise malformed
        parameters["servers"].append(url.geturl())
        if url.username and url.password:  # the client does not decode them
            parameters |= {"user": unquote(url.username), "password": unquote(url.password)}
    return parameters
