"""The service of the suite. Each event says what its handler does after the effect; service.mts does the same."""

import asyncio
import contextlib
import json
import logging
import os
import pathlib
import signal
import threading
import time
from datetime import datetime, timedelta
from typing import Any

import psycopg
from psycopg.rows import dict_row
from relay_inbox import Message, PermanentError, serve

INSERT = "INSERT INTO effects (id, seen) VALUES (%s, %s)"
tasks: list[asyncio.Task[Any]] = []
next_event = asyncio.Event()


async def handle(tx: psycopg.AsyncConnection[Any], message: Message) -> None:
    values = (message.id, f"{message.subject} {message.aggregate_id} {message.headers.get('Status')}")

    async def write_later() -> None:
        await next_event.wait()
        await tx.execute(INSERT, values)

    if "WORK_MS" in os.environ:
        await asyncio.sleep(int(os.environ["WORK_MS"]) / 1000)
    await tx.execute(INSERT, values)
    match "" if os.environ.get("CURED") else message.json():
        case "fails":
            raise ValueError("no\0 stock")
        case "fails in euros":
            raise ValueError("5 € are missing")
        case "reads legacy text":
            cursor = await tx.execute(r"SELECT convert_from('\xfc', 'SQL_ASCII')")
            assert await cursor.fetchone() == (b"\xfc",)
        case "copies LATIN1":
            async with tx.cursor().copy("COPY effects (id) FROM STDIN") as copy:
                await copy.write("ä\n".encode("latin-1"))
        case "is permanent":
            raise PermanentError("no such order")
        case "catches an error":
            with contextlib.suppress(psycopg.Error):
                await tx.execute("INSERT INTO members VALUES (1), (1)")
        case "commits":
            await tx.execute("COMMIT")
        case "rolls back":
            await tx.execute("ROLLBACK")
        case "rolls back and writes":
            await tx.execute("ROLLBACK")
            await tx.execute(INSERT, values)
        case "begins again":
            await tx.execute("ROLLBACK; BEGIN")
        case "throws something else":
            raise psycopg.Rollback()
        case "fails at the commit":
            await tx.execute("INSERT INTO deferred VALUES (1), (1)")
        case "forgets an await":
            _ = tx.execute(INSERT, values)
        case "forgets an await and fails":
            tasks.append(asyncio.ensure_future(tx.execute("SELECT pg_sleep(0.1)")))
            await asyncio.sleep(0)
            raise ValueError("no such customer")
        case "forgets the await of a bad value":
            _ = tx.execute(INSERT, (message.id, object()))
            await tx.execute("SELECT 1")
        case "fails beside a task":
            await asyncio.gather(write_later(), tx.execute("SELECT 1/0"))
        case "leaves a task":
            tasks.append(asyncio.create_task(write_later()))
        case "wakes the tasks":
            next_event.set()
            await asyncio.gather(*tasks, return_exceptions=True)
            await tx.execute("SELECT pg_sleep(0.1)")
        case "uses a savepoint":
            tx.row_factory = dict_row
            with contextlib.suppress(psycopg.Error):
                async with tx.transaction():
                    await tx.execute("INSERT INTO members VALUES (1), (1)")
        case "hangs":
            await write_later()
        case "blocks":
            time.sleep(7)  # noqa: ASYNC251 - beyond the idle timeout
        case "waits at the gate":
            await tx.execute("SELECT pg_advisory_xact_lock(1)")
        case "freezes":
            os.kill(os.getpid(), signal.SIGSTOP)
        case "dies":
            os.kill(os.getpid(), signal.SIGKILL)


def read_url() -> str:
    url = pathlib.Path(os.environ["URL_FILE"]).read_text()
    if url == "hangs":
        threading.Event().wait()
    return url


async def read_url_async() -> str:
    return read_url()


async def slow_url() -> str:
    await asyncio.sleep(int(os.environ["LOGIN_MS"]) / 1000)
    return os.environ["DATABASE_URL"]


def on_ready() -> None:
    if os.environ.get("ON_READY") == "fails":
        raise OSError("no probe")
    print("told the probe", flush=True)


async def on_ready_async() -> None:
    await asyncio.sleep(0)
    on_ready()


async def await_file() -> None:
    print("waits for its file", flush=True)
    while not await asyncio.to_thread(os.path.exists, os.environ["READY_FILE"]):  # noqa: ASYNC110 - the test writes it
        await asyncio.sleep(0.05)


def further_arguments() -> dict[str, Any]:
    """Only those that a variable asks for, so that this program also runs on an earlier release."""
    env = os.environ
    arguments = {name.lower(): json.loads(env[name]) for name in ("ATTEMPTS", "TIMEOUT", "CONCURRENCY") if name in env}
    arguments["database_url"] = env["DATABASE_URL"]
    if "URL_FILE" in env:
        arguments["database_url"] = read_url_async if "ASYNC" in env else read_url
    if "LOGIN_MS" in env:
        arguments["database_url"] = slow_url
    if "ON_READY" in env:
        arguments["on_ready"] = on_ready_async if "ASYNC" in env else on_ready
    if "READY_FILE" in env:
        arguments["on_ready"] = await_file
    return arguments


async def main() -> None:
    logging.basicConfig(level=logging.INFO)
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    env = os.environ
    await serve(
        name=env["CONSUMER"],
        stream=env.get("STREAM", "OUTBOX"),
        nats_url=env["NATS_URL"],
        handlers=dict.fromkeys(env["SUBJECTS"].split(), handle),
        start_time=datetime.fromtimestamp(int(env["START"])).astimezone() if "START" in env else None,
        prune_older_than=timedelta(hours=int(env["PRUNE_HOURS"])) if "PRUNE_HOURS" in env else None,
        stop=stop,
        **further_arguments(),
    )


asyncio.run(main())
