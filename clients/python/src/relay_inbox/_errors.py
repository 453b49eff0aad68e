"""The kinds of error. Any other error of either client is an outage, after which `serve` tries again."""

import asyncio

import nats.errors
import psycopg

OUTAGES = (psycopg.Error, nats.errors.Error, asyncio.TimeoutError, OSError)


class PermanentError(Exception):
    """A handler raises this if another attempt would not help. The event becomes a dead letter at once."""


class SetupError(Exception):
    """The tables or the JetStream consumer could lose or double an effect, so `serve` does not use them."""


class AttemptError(Exception):
    """The event or its handler is to blame, and not a server. Its cause is the handler's own error, if there is one."""

    @property
    def permanent(self) -> bool:
        return _is_permanent(self.__cause__)


def _is_permanent(err: BaseException | None) -> bool:
    grouped = getattr(err, "exceptions", None)  # a TaskGroup wraps the errors of its tasks
    return isinstance(err, PermanentError) or (isinstance(grouped, tuple) and any(map(_is_permanent, grouped)))


def describe(err: BaseException) -> str:
    return f"{type(err).__name__}: {err}"
