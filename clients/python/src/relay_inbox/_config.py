"""The arguments of `serve`, and their checks. `_login` and `_broker` check the URLs."""

import asyncio
import inspect
import itertools
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from ._message import Handler
from ._partitions import Durable, durables_of, pattern_of
from ._subjects import is_pattern, overlap

_LONGEST_TIMEOUT = 86_400
_MOST_LOOPS = 1000  # inbox_held has no more rows for them


@dataclass(frozen=True)
class Config:
    """The checked arguments of `serve`."""

    name: str
    stream: str
    handlers: Mapping[str, Handler]
    attempts: int | None
    timeout: float
    concurrency: int
    start_time: datetime | None
    prune_older_than: timedelta | None
    on_ready: Callable[[], object] | None
    stop: asyncio.Event

    def __post_init__(self) -> None:
        _check_name("name", self.name)
        _check_name("stream", self.stream)
        _check_handlers(self.handlers)
        if self.attempts is not None and not (isinstance(self.attempts, int) and self.attempts >= 1):
            raise ValueError(f"attempts is {self.attempts!r}: want an integer from 1, or None for no limit")
        if not (isinstance(self.timeout, int | float) and 0 < self.timeout <= _LONGEST_TIMEOUT):
            raise ValueError(f"timeout is {self.timeout!r}: want a positive number of seconds, up to a day")
        if not (type(self.concurrency) is int and 1 <= self.concurrency <= _MOST_LOOPS):
            raise ValueError(f"concurrency is {self.concurrency!r}: want an integer from 1 to {_MOST_LOOPS}")
        if self.durables()[0].partitions and self.concurrency > 1:
            raise ValueError("concurrency: leave it out, because each partition already has a loop of its own")
        start = self.start_time
        if start is not None and not (isinstance(start, datetime) and start.tzinfo):
            raise ValueError(f"start_time is {start!r}: want a datetime with a time zone")
        age = self.prune_older_than
        if age is not None and not (isinstance(age, timedelta) and age > timedelta(minutes=1)):
            raise ValueError(f"prune_older_than is {age!r}: want a timedelta that exceeds the stream's max_age")
        if self.on_ready is not None and not callable(self.on_ready):
            raise TypeError(f"on_ready is {self.on_ready!r}: want a function without arguments")
        if not isinstance(self.stop, asyncio.Event):
            raise TypeError(f"stop is {self.stop!r}: want an asyncio.Event")

    def durables(self) -> list[Durable]:
        """Compute the names and subjects of the service's JetStream consumers from its name and its handlers."""
        return durables_of(self.name, self.handlers)


def _check_name(argument: str, name: object) -> None:
    if not (isinstance(name, str) and re.fullmatch(r"[^\s\0.*>/\\]{1,255}", name)):
        raise ValueError(f"{argument} is {name!r}: want a name without spaces and without . * > / \\")


def _check_handlers(handlers: object) -> None:
    if not (isinstance(handlers, Mapping) and handlers):
        raise ValueError("handlers: want a dict with a handler for at least one subject")
    for subject, handler in handlers.items():
        if not (isinstance(subject, str) and is_pattern(subject)):
            raise ValueError(f"handlers: {subject!r} is no NATS subject")
        if not _is_handler(handler):
            raise ValueError(
                f"handlers: that of {subject!r} must be an async def of (tx, message), or a functools.partial"
            )
    for one, other in itertools.combinations(handlers, 2):
        if overlap(pattern_of(one), pattern_of(other)):
            raise ValueError(f"handlers: {one!r} and {other!r} overlap, but an event can have only one handler")


def _is_handler(handler: Any) -> bool:
    """Tell whether an object is an async function that can be called with (tx, message)."""
    try:
        inspect.signature(handler, follow_wrapped=False).bind("tx", "message")
    except (TypeError, ValueError):
        return False
    return any(map(inspect.iscoroutinefunction, (handler, inspect.unwrap(handler), handler.__call__)))
