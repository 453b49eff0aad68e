"""Cancels serve at each of the turns of the event loop that follow a handler, one of which has JetStream's answer."""

import asyncio
import os
import time

from relay_inbox import serve


async def cancel_after(turns: int) -> None:
    handled = asyncio.Event()

    async def handle(*_: object) -> None:
        handled.set()

    env = os.environ
    task = asyncio.create_task(
        serve(name="shipping", database_url=env["DATABASE_URL"], nats_url=env["NATS_URL"], handlers={">": handle})
    )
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


for turns in range(40):
    asyncio.run(cancel_after(turns))
