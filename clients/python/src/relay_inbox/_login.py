"""Logs in to the host of the database that accepts writes. No error quotes the URL, which can have a password."""

import asyncio
import contextvars
import inspect
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from typing import Any

import psycopg
from psycopg.conninfo import conninfo_to_dict

from ._connection import Connection
from ._errors import describe
from ._tasks import cancel, spawn

DatabaseURL = str | Callable[[], str | Awaitable[str]]

_URL_SECONDS = 12

# Without these, a host that vanishes blocks for many minutes. The URL can override them.
_DEFAULTS = {
    "target_session_attrs": "read-write",
    "connect_timeout": 3,
    "keepalives_idle": 5,
    "keepalives_interval": 1,
    "keepalives_count": 5,
    "tcp_user_timeout": 10_000,
}


class Login:
    """Opens connections to the host of the database that accepts writes. The loops share it."""

    def __init__(self, url: DatabaseURL) -> None:
        if not callable(url):
            _parameters_of(url)  # a malformed URL is a wrong argument, and no outage
        self._url = url

    async def connect(self) -> Connection:
        parameters = await _ask(self._url) if callable(self._url) else _parameters_of(self._url)
        try:
            # A pooler can run each transaction in another session, which lacks the prepared statements.
            return await Connection.connect(autocommit=True, prepare_threshold=None, **parameters)
        except psycopg.errors.ConnectionTimeout as err:  # its own words name no server
            raise TimeoutError("PostgreSQL has not answered the login") from err


async def _ask(function: Callable[[], object]) -> dict[str, Any]:
    """Call the application's function for the database's URL, and return its connection parameters.

    The function may ask a store of secrets, so its error and its silence are outages.
    """
    task = spawn(_call(function))
    try:
        await asyncio.wait([task], timeout=_URL_SECONDS)
    finally:
        cancel(task)
    if not task.done():
        raise ConnectionError(f"the function for database_url has not answered for {_URL_SECONDS} s")
    try:
        return _parameters_of(task.result())
    except (Exception, asyncio.CancelledError) as err:  # noqa: BLE001 - whatever the function raises
        raise ConnectionError(f"the function for database_url has failed: {describe(err)}") from None


async def _call(function: Callable[[], object]) -> object:
    result = function() if inspect.iscoroutinefunction(function) else await _call_in_thread(function)
    return await result if inspect.isawaitable(result) else result


async def _call_in_thread(function: Callable[[], object]) -> object:
    """Call a blocking function in a daemon thread of its own, and return its result.

    With asyncio.to_thread, a call that hangs would occupy the application's executor, and block its exit.
    """
    future: Future[object] = Future()
    future.set_running_or_notify_cancel()

    def call() -> None:
        try:
            future.set_result(function())
        except Exception as err:  # noqa: BLE001 - the awaiting task gets it
            future.set_exception(err)

    threading.Thread(target=contextvars.copy_context().run, args=[call], daemon=True).start()
    return await asyncio.wrap_future(future)


def _parameters_of(url: object) -> dict[str, Any]:
    """Turn a database URL into psycopg's parameters, with defaults, or raise ValueError if it is malformed."""
    text = url if isinstance(url, str) else ""
    parameters = _parse(text.strip()) if text else None
    if parameters is None:
        raise ValueError(f"database_url: want postgres://USER:PASSWORD@HOST/DATABASE, {_advice_for(text.strip())}")
    return _DEFAULTS | parameters


def _parse(url: str) -> dict[str, Any] | None:
    """Return the parameters that libpq reads in a URL, or None if it refuses or misreads the URL."""
    try:
        parameters = conninfo_to_dict(url)
    except (psycopg.Error, ValueError):
        return None
    # An unescaped @ or / moves a part of the password into these, which the log would show.
    if any("@" in str(parameters.get(key, "")) for key in ("host", "port", "dbname")):
        return None
    return parameters


def _advice_for(url: str) -> str:
    """Say which part of a malformed URL to change. Even a parameter's name can be a part of the password."""
    if not url:
        return "but it is empty or no string"
    if "://" not in url:
        return "or only libpq's keywords, as in host=HOST dbname=DATABASE"
    if not url.startswith(("postgres://", "postgresql://")):
        return "with no other scheme, and without a driver such as +asyncpg"
    address, _, query = url.partition("?")
    is_query_at_fault = "@" not in query and _parse(address) is not None  # an @ there can be the end of a password
    if is_query_at_fault:
        return "with only libpq's parameters, such as sslmode=require for ssl=require, and percent-encoded values"
    return "with a percent-encoded password"
