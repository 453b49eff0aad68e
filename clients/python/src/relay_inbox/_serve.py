"""A replica's life, from its arguments to its stop. `_loop` has the way of an event."""

import asyncio
import inspect
import logging
from collections.abc import Callable, Mapping
from datetime import datetime, timedelta
from typing import Any

from ._broker import Broker
from ._checks import Checks
from ._config import Config
from ._consumer import Consumer
from ._database import Database
from ._errors import OUTAGES, describe
from ._login import DatabaseURL, Login
from ._loop import Loop, Replica
from ._message import Handler
from ._outages import Outages
from ._queues import Backlog
from ._tasks import run_all, run_until

log = logging.getLogger("relay_inbox")


async def serve(
    *,
    name: str,
    database_url: DatabaseURL,
    nats_url: str,
    handlers: Mapping[str, Handler],
    stream: str = "OUTBOX",
    attempts: int | None = 600,
    timeout: float = 30,
    concurrency: int = 1,
    start_time: datetime | None = None,
    prune_older_than: timedelta | None = None,
    nats_options: Mapping[str, Any] | None = None,
    on_ready: Callable[[], object] | None = None,
    stop: asyncio.Event | None = None,
) -> None:
    """Consume events from JetStream until a stop, and call each event's handler in a PostgreSQL transaction.

    Each event of the handlers' subjects has one effect, in order, through outages of both servers.

    Args:
        name: The name of the service's JetStream consumer, and of its records in the inbox's tables. Under a new name,
            events take effect again.
        database_url: The URL of the PostgreSQL database in which the handlers write, with one host or several. It can
            be a function, sync or async, which is called for each login.
        nats_url: The URL of a NATS server, or several URLs with commas between them.
        handlers: The handler for each subject. Subjects can have wildcards, and must not overlap. With the token
            {partition:N} in each, the service handles relay's N partitions at once, each on its own connection.
        stream: The name of the JetStream stream that has the events.
        attempts: The number of attempts after which a failing event becomes a dead letter, or None for no limit.
        timeout: The seconds that a handler may take before it is cancelled and its attempt fails.
        concurrency: The number of aggregates that are handled at a time, each on its own connection. Above 1 the
            service needs the watcher, because acked events wait in inbox_held, and order holds only within an
            aggregate.
        start_time: The time at which the service begins: events that were committed earlier have no effect. Give a
            fixed time.
        prune_older_than: The age at which the ids of handled events are deleted, or None to keep them.
        nats_options: Further arguments of nats.connect, such as user, password and tls.
        on_ready: A function, sync or async, that is called once, when both servers have first answered and
            PostgreSQL has accepted a claim. Its error ends serve.
        stop: The asyncio.Event that stops the service. Once it is set, serve finishes the events in flight and returns.
            If serve is cancelled instead, those events are delivered again.

    Raises:
        TypeError, ValueError: An argument is wrong.
        SetupError: The tables, the JetStream consumer or an installed library are unusable.
        ConnectionError: NATS has closed the connection for good, for example after a new password.
    """
    try:
        config = Config(
            name=name,
            stream=stream,
            handlers=handlers,
            attempts=attempts,
            timeout=timeout,
            concurrency=concurrency,
            start_time=start_time,
            prune_older_than=prune_older_than,
            on_ready=on_ready,
            stop=stop or asyncio.Event(),
        )
        await _run(config, Login(database_url), Broker(name, nats_url, nats_options))
    except Exception as err:  # a web application may await this task only at its shutdown
        log.error("the consumer %r has stopped: %s", name, describe(err))
        raise


async def _run(config: Config, login: Login, broker: Broker) -> None:
    consumers = [Consumer(config, broker, durable) for durable in config.durables()]
    consumer_of = {Database(login, config.timeout): consumer for consumer in consumers * config.concurrency}
    databases = list(consumer_of)  # one for each loop
    outages = Outages(config, broker, {db: consumer.durable.name for db, consumer in consumer_of.items()})
    replica = Replica(config, broker, consumers, Checks(config, consumers), outages, Backlog())
    loops = [Loop(replica, consumer_of[db], db, prunes=db is databases[0]) for db in databases]
    try:
        await run_until(config.stop, _get_ready(replica, databases[0], loops[0]))
        await run_all(loop.run() for loop in loops)
    finally:
        for db in databases:
            await db.close()
        await broker.close()


async def _get_ready(replica: Replica, db: Database, loop: Loop) -> None:
    """Wait until both servers have answered and PostgreSQL accepts a loop's statements, and then call on_ready."""
    await replica.broker.connect()
    while True:
        try:
            await replica.checks.prepare(db)
            await loop.rehearse()
            break
        except OUTAGES as err:
            await replica.outages.pause(db, err)
    if replica.config.on_ready is not None:
        result = replica.config.on_ready()
        if inspect.isawaitable(result):
            await result
