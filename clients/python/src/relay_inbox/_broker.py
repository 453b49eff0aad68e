"""The replica's connection to NATS. No error quotes the URL, which can have a password."""

import asyncio
import json
import logging
from collections.abc import Mapping
from importlib.metadata import version
from typing import Any
from urllib.parse import unquote, urlsplit

import nats.aio.client
import nats.errors
from nats.aio.client import Client
from nats.js.errors import APIError

from ._errors import SetupError, describe
from ._tasks import cancel, spawn

log = logging.getLogger("relay_inbox")

SECOND = 1_000_000_000  # in JetStream's JSON


class Broker:
    """A replica's connection to NATS. The loops share it."""

    def __init__(self, name: str, urls: str, options: Mapping[str, Any] | None) -> None:
        given = {option: value for option, value in (options or {}).items() if value is not None}
        self._options: dict[str, Any] = {"name": name, "error_cb": _log_error} | _parameters_of(urls) | given
        _check_version()
        _check_header_parser()
        self.client = _Client()

    async def connect(self) -> None:
        """Connect to NATS, and wait until a server answers. The client then reconnects by itself."""
        await self.client.connect(**self._options)

    async def request(self, api: str, body: object = None) -> Any:
        """Send a request to JetStream's API, and return its answer or raise its error."""
        payload = b"" if body is None else json.dumps(body).encode()
        try:
            reply = await self.client.request(f"$JS.API.{api}", payload, timeout=5)
        except nats.errors.TimeoutError:
            raise nats.errors.Error(
                f"NATS does not answer {api}: it is away, or refuses this stream and name"
            ) from None
        except nats.errors.NoRespondersError:
            raise nats.errors.Error(f"no server takes {api}: JetStream is not enabled, or not available yet") from None
        answer = json.loads(reply.data)
        if error := answer.get("error"):
            raise APIError(error.get("code"), f"{api}: {error.get('description')}", error.get("err_code"))
        return answer

    def check_open(self) -> None:
        """Raise if NATS has closed the connection for good."""
        if self.client.is_closed:
            raise ConnectionError(f"NATS has closed the connection: {self.client.last_error}")

    async def close(self) -> None:
        """Close the connection to NATS. It first sends the last ack, unless the server is away."""
        closing = spawn(self.client.close())
        try:
            await asyncio.wait([closing], timeout=2)
        finally:
            self.client.hang_up()
            cancel(closing)


class _Client(Client):
    """A NATS client that drops its socket when a connection is lost or closed.

    nats-py waits until the server confirms the end of TLS, which a silent server never does. It has no public way to
    drop its socket. If its private names change, this class does nothing.
    """

    def hang_up(self) -> None:
        writer = getattr(getattr(self, "_transport", None), "_bare_io_writer", None)
        if writer is not None and not writer.is_closing():
            writer.transport.abort()

    async def _attempt_reconnect(self, *args: Any, **kwargs: Any) -> None:
        log.warning("NATS: the connection is lost, reconnecting")
        self.hang_up()
        await super()._attempt_reconnect(*args, **kwargs)


async def _log_error(err: Exception) -> None:
    log.warning("NATS: %s", "the server does not answer" if isinstance(err, asyncio.TimeoutError) else describe(err))


def _check_version() -> None:
    """Raise SetupError if the installed nats-py is too old.

    pip lets another package downgrade it. pyproject.toml says what an old version does.
    """
    installed = version("nats-py")
    if [int(part) for part in installed.split(".")[:2]] < [2, 17]:
        raise SetupError(f"nats-py {installed} is too old: install 2.17 or later")


def _check_header_parser() -> None:
    """Raise SetupError if nats-py reads headers with a fast-mail-parser that does not return their text.

    nats-py uses that package whenever it can import it.
    """
    parse = getattr(nats.aio.client, "parse_email", None)
    if parse and parse(b"Name: value\r\n\r\n").headers != {"Name": "value"}:
        raise SetupError("nats-py misreads each header with fast-mail-parser: run serve where that is not installed")


def _parameters_of(urls: object) -> dict[str, Any]:
    """Turn a list of NATS URLs into the client's options, or raise ValueError if one is malformed."""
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
        if not has_address:
            raise malformed
        if url.scheme not in ("nats", "tls", "ws", "wss"):
            raise ValueError("nats_url: want nats://, tls://, ws:// or wss://, and no other scheme")
        parameters["servers"].append(url.geturl())
        if url.username and url.password:  # the client does not decode them
            parameters |= {"user": unquote(url.username), "password": unquote(url.password)}
    return parameters
