"""The kinds of error. Any other error of either client is an outage, after which `serve` tries again."""

import asyncio

import nats.errors
import psycopg

OUTAGES = (psycopg.Error, nats.errors.Error, asyncio.TimeoutError, OSError)


class PermanentError(Exception):
    """The error that a handler raises to make its event a dead letter at once.

    It is for a failure that another attempt would not mend.
    """


class SetupError(Exception):
    """The error with which `serve` refuses tables, a JetStream consumer or a library that it cannot use safely."""


class AttemptError(Exception):
    """The failure of an attempt for which the event or its handler is to blame, and not a server.

    Its cause is the handler's own error, if there is one.
    """

    @property
    def permanent(self) -> bool:
        return any(isinstance(err, PermanentError) for err in _ungrouped(self.__cause__))


def _ungrouped(err: BaseException | None) -> list[BaseException | None]:
    """Return the errors inside an exception group, at any depth, or else the error itself."""
    group = getattr(err, "exceptions", None)  # a TaskGroup wraps the errors of its tasks
    if not isinstance(group, tuple):
        return [err]
    return [inner for member in group for inner in _ungrouped(member)]


def describe(err: BaseException) -> str:
    """Return an error's text for the log, with each cause that this text does not already have."""
    return "; ".join(_with_causes(inner) for inner in _ungrouped(err))


def _with_causes(err: BaseException | None) -> str:
    chain: list[BaseException] = []
    while err is not None and err not in chain:
        chain.append(err)
        err = err.__cause__
        if isinstance(err, asyncio.CancelledError):  # the cause of each timeout in asyncio
            break
    words: list[str] = []
    for link in chain:
        text = str(link)
        if not text:
            words.append(type(link).__name__)
        elif not any(text in earlier for earlier in words):
            words.append(f"{type(link).__name__}: {text}")
    return ": ".join(words)
