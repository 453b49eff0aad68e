import asyncio
import functools
import re
import threading
from collections.abc import Awaitable
from datetime import datetime, timedelta, timezone
from typing import Any

import pytest

from relay_inbox._config import Config


async def ship(tx: object, message: object) -> None: ...
async def ship_by(carrier: str, tx: object, message: object) -> None: ...
def ship_without_async(tx: object, message: object) -> None: ...


@functools.wraps(ship)
def decorated(tx: object, message: object) -> Awaitable[None]:
    return ship(tx, message)


class Shipper:
    async def __call__(self, tx: object, message: object) -> None: ...


def config_with(**changes: Any) -> Config:
    """Return the result of the checks for usual arguments, with some of them changed."""
    usual: dict[str, Any] = {
        "name": "shipping",
        "stream": "OUTBOX",
        "handlers": {"order.placed": ship},
        "attempts": 600,
        "timeout": 30,
        "concurrency": 1,
        "start_time": None,
        "prune_older_than": None,
        "on_ready": None,
        "stop": asyncio.Event(),
    }
    return Config(**usual | changes)


ACCEPTED = {
    "the longest name": ("name", "n" * 255),
    "a name with punctuation": ("name", "Shipping_eu-2"),
    "a single attempt": ("attempts", 1),
    "attempts without a limit": ("attempts", None),
    "a timeout below a second": ("timeout", 0.1),
    "a timeout of a day": ("timeout", 86_400),
    "the highest concurrency": ("concurrency", 1000),
    "a start with a time zone": ("start_time", datetime(2027, 1, 15, tzinfo=timezone.utc)),
    "an age above a minute": ("prune_older_than", timedelta(seconds=61)),
    "a function for on_ready": ("on_ready", print),
    "wildcards that do not overlap": ("handlers", {"order.*": ship, "order.*.>": ship}),
    "a partial as a handler": ("handlers", {"order": functools.partial(ship_by, "post")}),
    "a decorated handler": ("handlers", {"order": decorated}),
    "an object as a handler": ("handlers", {"order": Shipper()}),
}

REFUSED = {
    "an unset name": ("name", None),
    "an empty name": ("name", ""),
    "a name that is too long": ("name", "n" * 256),
    **{f"a name with {character!r}": ("name", f"a{character}b") for character in " \n\0.*>/\\"},
    "a stream with a dot": ("stream", "OUT.BOX"),
    "no attempt": ("attempts", 0),
    "attempts as text": ("attempts", "3"),
    "a timeout of zero": ("timeout", 0),
    "a timeout above a day": ("timeout", 86_401),
    "a timedelta as the timeout": ("timeout", timedelta(seconds=30)),
    "no concurrency": ("concurrency", 0),
    "too much concurrency": ("concurrency", 1001),
    "concurrency as a switch": ("concurrency", True),
    "a start without a time zone": ("start_time", datetime.fromisoformat("2027-01-15T09:00:00")),
    "a start as text": ("start_time", "2027-01-15T09:00:00Z"),
    "an age of a minute": ("prune_older_than", timedelta(minutes=1)),
    "an age as a number": ("prune_older_than", 86_400),
}

REFUSED_HANDLERS = {
    "no handler": ({}, "at least one subject"),
    "a list": ([ship], "want a dict"),
    "a malformed subject": ({"order..placed": ship}, "'order..placed' is no NATS subject"),
    "a subject that is no text": ({1: ship}, "1 is no NATS subject"),
    "a partition to fill in": ({"order.{partition}": ship}, "as a whole token"),
    "overlapping partitions": ({"{partition:2}.a": ship, "{partition:2}.*": ship}, "overlap"),
    "no function": ({"order": None}, "must be an async def"),
    "a function without async": ({"order": ship_without_async}, "must be an async def"),
    "a function with a third argument": ({"order": ship_by}, "must be an async def"),
    "overlapping subjects": ({"order.*": ship, "user": ship, "*.placed": ship}, "'order.*' and '*.placed' overlap"),
}


@pytest.mark.parametrize(("argument", "value"), ACCEPTED.values(), ids=ACCEPTED)
def test_a_right_argument_is_kept(argument: str, value: object) -> None:
    assert getattr(config_with(**{argument: value}), argument) == value


@pytest.mark.parametrize(("argument", "value"), REFUSED.values(), ids=REFUSED)
def test_a_wrong_value_is_refused_by_name(argument: str, value: object) -> None:
    with pytest.raises(ValueError, match=re.escape(f"{argument} is {value!r}: want ")):
        config_with(**{argument: value})


@pytest.mark.parametrize(("handlers", "reason"), REFUSED_HANDLERS.values(), ids=REFUSED_HANDLERS)
def test_wrong_handlers_are_refused_with_the_reason(handlers: object, reason: str) -> None:
    with pytest.raises(ValueError, match=f"^handlers: .*{re.escape(reason)}"):
        config_with(handlers=handlers)


def test_on_ready_must_be_a_function() -> None:
    with pytest.raises(TypeError, match="^on_ready is True: want a function"):
        config_with(on_ready=True)


def test_an_event_of_threading_is_no_stop() -> None:
    with pytest.raises(TypeError, match="^stop is .*: want an asyncio.Event"):
        config_with(stop=threading.Event())
