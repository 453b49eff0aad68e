"""Fetches messages from the JetStream consumer, one at a time.

The client's own fetch would take an event with a header Status for a status message.
"""

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable
from contextlib import asynccontextmanager, suppress

import nats.errors
from nats.aio.msg import Msg
from nats.aio.subscription import Subscription

from ._broker import SECOND, Broker
from ._config import Config
from ._event import Event, storable
from ._tasks import cancel, spawn

_PROGRESS_SECONDS = 3
_PULL = json.dumps({"batch": 1, "expires": SECOND}).encode()
_LONGEST_ID = 2000  # bytes; an entry of an index has at most 2704


class Delivery:
    """A message for which JetStream awaits an answer."""

    def __init__(self, msg: Msg) -> None:
        self.event = _event_of(msg)
        self.attempt = msg.metadata.num_delivered
        self.stored_at = msg.metadata.timestamp
        self._msg = msg

    async def keep_during(self, attempt: Awaitable[bool]) -> bool:
        """Await an attempt, and meanwhile tell JetStream every few seconds that the message is in progress.

        Otherwise JetStream would redeliver the event of a slow handler. Another replica could only wait for its claim,
        and each delivery would use up an attempt.
        """
        progress: asyncio.Task[object] | None = None

        def begin_reports() -> None:
            nonlocal progress
            progress = spawn(self._report_progress())

        # Most attempts end before the first report, and a timer costs less than a task.
        timer = asyncio.get_running_loop().call_later(_PROGRESS_SECONDS, begin_reports)
        try:
            return await attempt
        finally:
            timer.cancel()
            if progress:
                cancel(progress)

    async def _report_progress(self) -> None:
        while True:
            await self._msg.in_progress()
            await asyncio.sleep(_PROGRESS_SECONDS)

    async def ack(self) -> None:
        await self._msg.ack()

    async def nak(self, seconds: float) -> None:
        await self._msg.nak(delay=seconds)


class Deliveries:
    """Fetches one message at a time from the JetStream consumer. One loop owns it, until the next outage."""

    def __init__(self, config: Config, durable: str, broker: Broker, answers: Subscription) -> None:
        self._subject = f"$JS.API.CONSUMER.MSG.NEXT.{config.stream}.{durable}"
        self._client = broker.client
        self._answers = answers

    async def fetch(self) -> Delivery | None:
        """Fetch the next message, or return None if none comes within about a second."""
        if not self._answers.pending_msgs:  # otherwise an earlier request has been answered late
            await self._client.publish(self._subject, _PULL, self._answers.subject)
        try:
            answer = await self._answers.next_msg(timeout=2)
        except nats.errors.TimeoutError:
            return None
        if answer.reply:
            return Delivery(answer)
        headers = answer.headers or {}
        status = headers.get("Status")
        description = headers.get("Description", "")
        if status == "408":  # the request has expired
            return None
        if description == "Exceeded MaxWaiting":  # enough other loops are asking
            await asyncio.sleep(1)
            return None
        raise nats.errors.Error(f"JetStream has refused a fetch: {status} {description}")


@asynccontextmanager
async def subscribe(config: Config, durable: str, broker: Broker) -> AsyncIterator[Deliveries]:
    answers = await broker.client.subscribe(broker.client.new_inbox())
    try:
        yield Deliveries(config, durable, broker, answers)
    finally:
        with suppress(nats.errors.Error):  # the connection is closed
            await answers.unsubscribe()


def _event_of(msg: Msg) -> Event:
    stream = msg.metadata.stream
    sequence = msg.metadata.sequence.stream
    headers = msg.headers or {}
    event_id = headers.get("Nats-Msg-Id", "")
    fits_the_key = event_id == storable(event_id) and 0 < len(event_id.encode()) <= _LONGEST_ID
    if not fits_the_key:  # relay verify looks for this form
        event_id = f"{stream} message {sequence}"
    return Event(event_id, stream, sequence, msg.subject, headers, msg.data)
