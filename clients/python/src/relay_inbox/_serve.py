"""The service's loop, from the first connection to the stop."""

import asyncio
import logging
import time
from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime, timedelta
from importlib.metadata import version
from typing import Any

from nats.aio.client import Client

from ._config import Config, database_parameters, nats_parameters
from ._consumer import Consumer
from ._database import Database
from ._errors import OUTAGES, AttemptError, SetupError, describe
from ._inbox import Inbox
from ._message import Handler
from ._prune import Pruner
from ._tables import prepare_tables

log = logging.getLogger("relay_inbox")

_CHECK_EVERY_SECONDS = 5


async def serve(
    *,
    name: str,
    database_url: str,
    nats_url: str,
    handlers: Mapping[str, Handler],
    stream: str = "OUTBOX",
    attempts: int | None = 600,
    timeout: float = 30,
    start_time: datetime | None = None,
    prune_older_than: timedelta | None = None,
    nats_options: Mapping[str, Any] | None = None,
    stop: asyncio.Event | None = None,
) -> None:
    """Give each event of the handlers' subjects one effect, in order, through outages of both servers.

    Args:
        name: Of the JetStream consumer, and of the service's records. Under a new name, events take effect again.
        database_url: Of the database that has the effects, with one host or several.
        nats_url: One server, or several with commas.
        handlers: By subject, with wildcards if need be. The subjects must not overlap.
        stream: The stream that has the events.
        attempts: The delivery from which a failure makes a dead letter. None: no limit.
        timeout: The seconds after which a handler is cancelled, and has failed.
        start_time: A fixed time. Earlier events have no effect.
        prune_older_than: The age at which the ids of handled events are deleted. None: never.
        nats_options: Further arguments of nats.connect, such as user, password and tls.
        stop: Once it is set, serve finishes the event in flight and returns. After a cancellation it comes again.

    Raises:
        TypeError, ValueError: An argument is wrong.
        SetupError: The tables or the JetStream consumer are unusable.
        ConnectionError: NATS has closed the connection for good, for example after a new password.
    """
    config = Config(name, stream, handlers, attempts, timeout, start_time, prune_older_than)
    db = Database(database_parameters(database_url), timeout)
    given = {option: value for option, value in (nats_options or {}).items() if value is not None}
    options = {"name": name, "error_cb": _log_nats_error} | nats_parameters(nats_url) | given
    stop = stop or asyncio.Event()
    if not isinstance(stop, asyncio.Event):
        raise TypeError(f"stop is {stop!r}: want an asyncio.Event")
    _check_client()

    nc = Client()
    try:
        await _connect(nc, options, stop)
        if not stop.is_set():
            await _run(config, db, nc, stop)
    finally:
        await db.close()
        with suppress(*OUTAGES):
            await asyncio.wait_for(nc.close(), 2)  # sends the last ack


def _check_client() -> None:
    """pip lets another package downgrade the client. pyproject.toml says what an old one does."""
    installed = version("nats-py")
    if [int(part) for part in installed.split(".")[:2]] < [2, 17]:
        raise SetupError(f"nats-py {installed} is too old: install 2.17 or later")


async def _log_nats_error(err: Exception) -> None:
    log.warning("NATS: %s", describe(err))


async def _connect(nc: Client, options: dict[str, Any], stop: asyncio.Event) -> None:
    """Wait for a server, or for the stop."""
    tasks = [asyncio.create_task(nc.connect(**options)), asyncio.create_task(stop.wait())]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            task.result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks, timeout=1)


async def _run(config: Config, db: Database, nc: Client, stop: asyncio.Event) -> None:
    consumer = Consumer(config, nc, await nc.subscribe(nc.new_inbox()))
    inbox = Inbox(config, db)
    pruner = Pruner(config.name, config.prune_older_than, db, consumer) if config.prune_older_than else None
    has_tables = False
    while not stop.is_set():
        try:
            if not has_tables:  # only once: a table that is dropped later must not come back empty
                await prepare_tables(db, config.name)
                has_tables = True
            await _check(inbox, consumer, stop)
            log.info("the consumer %r is ready", config.name)
            await _consume(inbox, consumer, pruner, stop)
        except (AttemptError, *OUTAGES) as err:  # the first: PostgreSQL has refused to commit a dead letter
            if nc.is_closed:
                raise ConnectionError(f"NATS has closed the connection: {nc.last_error}") from err
            log.warning("cannot consume, reconnecting: %s", describe(err))
            await db.close()
            await asyncio.sleep(1)


async def _check(inbox: Inbox, consumer: Consumer, stop: asyncio.Event) -> None:
    """This asks both servers, and precedes the first fetch. So nobody counts up deliveries during an outage."""
    info = await consumer.ensure()  # a fetch from a deleted consumer can look as if there were no message
    if info["ack_floor"]["consumer_seq"] == 0:
        await inbox.register()
    while not stop.is_set() and await inbox.retry_dead_letter():
        pass


async def _consume(inbox: Inbox, consumer: Consumer, pruner: Pruner | None, stop: asyncio.Event) -> None:
    checked = time.monotonic()
    while not stop.is_set():
        if time.monotonic() - checked > _CHECK_EVERY_SECONDS:
            await _check(inbox, consumer, stop)
            checked = time.monotonic()
        elif delivery := await consumer.fetch():
            await inbox.handle(delivery)
        if pruner:
            await pruner.step()
