"""Runs tasks so that none outlives its caller, and so that a cancellation always ends them."""

import asyncio
from collections.abc import Coroutine, Iterable
from typing import Any

_Work = Coroutine[Any, Any, object]

_CANCEL_AGAIN_SECONDS = 1


async def run_all(works: Iterable[_Work]) -> None:
    """Run the coroutines concurrently until all have returned, or until the first error, which cancels the others and
    is raised.
    """
    await _run(works, asyncio.FIRST_EXCEPTION)


async def run_until(stop: asyncio.Event, work: _Work) -> None:
    """Run a coroutine until it ends or `stop` is set, which cancels it, and return None in both cases, or raise the
    coroutine's error.
    """
    await _run([work, stop.wait()], asyncio.FIRST_COMPLETED)


async def _run(works: Iterable[_Work], return_when: str) -> None:
    tasks = [spawn(work) for work in works]
    try:
        done, _ = await asyncio.wait(tasks, return_when=return_when)
        for task in done:
            task.result()
    finally:
        for task in tasks:
            cancel(task)
        await asyncio.wait(tasks)


def spawn(work: _Work) -> asyncio.Task[object]:
    """Start a task whose error asyncio does not log if its owner has stopped waiting for it."""
    task = asyncio.create_task(work)
    task.add_done_callback(lambda _: task.cancelled() or task.exception())
    return task


def cancel(task: asyncio.Task[object]) -> None:
    """Cancel a task until it ends. nats-py can swallow a cancellation, and so can wait_for before Python 3.12."""
    if task.cancel():
        task.get_loop().call_later(_CANCEL_AGAIN_SECONDS, cancel, task)


async def end(tasks: set[asyncio.Task[object]], seconds: float) -> None:
    """Cancel a handler's tasks once, and give them time to clean up, even if the caller is cancelled meanwhile."""
    for task in tasks:
        task.cancel()
    ending = spawn(asyncio.wait(tasks, timeout=seconds))
    cancellation = None
    while not ending.done():
        try:
            await asyncio.wait([ending])
        except asyncio.CancelledError as err:
            cancellation = err
    if cancellation:
        raise cancellation
