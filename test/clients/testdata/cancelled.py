"""Cancels serve at each of the turns of the event loop that follow a handler, one of which has JetStream's answer."""

import asyncio
import os
import time

from relay_inbox import Handler, serve


def start(handle: Handler) -> asyncio.Task[None]:
    env = os.environ
    return asyncio.create_task(
        serve(name="shipping", database_url=env["DATABASE_URL"], nats_url=env["NATS_URL"], handlers={">": handle})
    )


async def cancel_in_handler() -> None:
    running = asyncio.Event()
    cleaned_up = asyncio.Event()

    async def handle(*_: object) -> None:
        running.set()
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(2)
            cleaned_up.set()

    task = start(handle)
    await running.wait()
    task.cancel()
    await asyncio.wait([task])
    assert cleaned_up.is_set()


async def cancel_after(turns: int) -> None:
    handled = asyncio.Event()

    async def handle(*_: object) -> None:
        handled.set()

    task = start(handle)
    await handled.wait()
    for _ in range(turns):
        time.sleep(0.002)  # noqa: ASYNC251 - a server's answer then arrives within one turn
        await asyncio.sleep(0)
    task.cancel()
    await asyncio.wait([task])
    assert task.cancelled()
    if others := asyncio.all_tasks() - {asyncio.current_task()}:
        await asyncio.wait(others)
    print("serve has ended", flush=True)


asyncio.run(cancel_in_handler())
for turns in range(40):
    asyncio.run(cancel_after(turns))
