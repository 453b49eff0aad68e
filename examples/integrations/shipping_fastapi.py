"""A producer and a consumer in FastAPI, with probes. It needs fastapi, uvicorn, and what shipping_sqlalchemy.py needs.

DATABASE_URL=postgres://... NATS_URL=nats://... uvicorn shipping_fastapi:app
"""

import asyncio
import logging
import os
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from uuid import UUID

import uvicorn
from fastapi import FastAPI, Response
from relay_inbox import serve

from ordering_sqlalchemy import engine, place
from shipping_sqlalchemy import ship

logging.basicConfig(level=logging.INFO)
ready = asyncio.Event()


async def consume(stop: asyncio.Event) -> None:
    try:
        await serve(
            name="shipping",
            database_url=os.environ["DATABASE_URL"],
            nats_url=os.environ["NATS_URL"],
            handlers={"outbox.order.placed": ship},
            on_ready=ready.set,
            stop=stop,
        )
    except Exception:
        if callable(signal.getsignal(signal.SIGTERM)):  # under a web server, and not in a test
            signal.raise_signal(signal.SIGTERM)  # the web server must not outlive the consumer
        raise


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[None]:
    stop = asyncio.Event()
    consumer = asyncio.create_task(consume(stop))
    yield
    stop.set()
    await consumer
    await engine.dispose()  # asyncpg's connections would fail in the next test's event loop


app = FastAPI(lifespan=lifespan)


@app.post("/orders")
async def order(customer: str) -> UUID:
    return await place(customer)


@app.get("/readyz")
async def readiness() -> Response:
    return Response(status_code=200 if ready.is_set() else 503)


@app.get("/livez")
async def liveness() -> Response:
    return Response()


if __name__ == "__main__":
    uvicorn.run(app, host=os.environ.get("HOST", "127.0.0.1"), port=int(os.environ.get("PORT", "8000")))
