"""The service's JetStream consumer.

It sends JetStream's requests itself. The client's own methods would update a consumer that another replica has just
created, hide its priority groups, and take an event with a header Status for a status message.
"""

import json
import logging
import shlex
import time
from typing import Any

import nats.errors
from nats.aio.client import Client
from nats.aio.msg import Msg
from nats.aio.subscription import Subscription
from nats.js.errors import APIError

from ._config import Config
from ._errors import SetupError
from ._subjects import overlap, uncovered

log = logging.getLogger("relay_inbox")

SECOND = 1_000_000_000  # in JetStream's JSON
_NOT_FOUND = 10014
_PULL = json.dumps({"batch": 1, "expires": SECOND}).encode()
_WARN_EVERY_SECONDS = 300
_MANUAL = "https://github.com/relay/relay/blob/main/docs/"


class Consumer:
    """One task owns it."""

    def __init__(self, config: Config, nc: Client, deliveries: Subscription) -> None:
        self._config = config
        self._nc = nc
        self._deliveries = deliveries
        self._path = f"{config.stream}.{config.name}"
        self._warned: list[str] = []
        self._next_warning = 0.0

    async def ensure(self) -> Any:
        """Create the consumer if it is missing, judge it, and return its info. One that exists keeps its settings."""
        try:
            info = await self.info()
        except APIError as err:
            if err.err_code != _NOT_FOUND:
                raise
            info = await self._create()
        if fault := _fault_of(info["config"]):
            raise SetupError(
                f"the JetStream consumer {self._config.name!r} {fault}; "
                f"see {_MANUAL}reference/clients.md#the-jetstream-consumer"
            )
        self._warn(_warnings_of(info["config"], self._config))
        return info

    async def info(self) -> Any:
        return await self._request(f"CONSUMER.INFO.{self._path}")

    async def stream_info(self) -> Any:
        return await self._request(f"STREAM.INFO.{self._config.stream}")

    async def fetch(self) -> Msg | None:
        """Wait about a second for a message."""
        if not self._deliveries.pending_msgs:  # otherwise an earlier request has been answered late
            await self._nc.publish(f"$JS.API.CONSUMER.MSG.NEXT.{self._path}", _PULL, self._deliveries.subject)
        try:
            answer = await self._deliveries.next_msg(timeout=2)
        except nats.errors.TimeoutError:
            return None
        if answer.reply:
            return answer
        if (answer.headers or {}).get("Status") == "408":  # the request has expired
            return None
        raise nats.errors.Error(f"JetStream has refused a fetch: {answer.headers}")

    async def _create(self) -> Any:
        stream = await self.stream_info()
        _check_subjects(stream["config"], self._config)
        request = {"stream_name": self._config.stream, "action": "create", "config": _settings_for(self._config)}
        info = await self._request(f"CONSUMER.CREATE.{self._path}", json.dumps(request).encode())
        log.info("created the JetStream consumer %r", self._config.name)
        return info

    async def _request(self, api: str, body: bytes = b"") -> Any:
        try:
            reply = await self._nc.request(f"$JS.API.{api}", body, timeout=5)
        except nats.errors.TimeoutError as err:
            raise nats.errors.Error(f"NATS does not answer {api}: it is away, or refuses this stream and name") from err
        answer = json.loads(reply.data)
        if error := answer.get("error"):
            raise APIError(error.get("code"), f"{api}: {error.get('description')}", error.get("err_code"))
        return answer

    def _warn(self, warnings: list[str]) -> None:
        if warnings == self._warned and time.monotonic() < self._next_warning:
            return
        self._warned = warnings
        self._next_warning = time.monotonic() + _WARN_EVERY_SECONDS
        for warning in warnings:
            log.warning("the JetStream consumer %r %s", self._config.name, warning)


def _settings_for(config: Config) -> dict[str, object]:
    settings: dict[str, object] = {
        "name": config.name,
        "durable_name": config.name,
        "deliver_policy": "all",
        "ack_policy": "explicit",
        "ack_wait": 10 * SECOND,
        "max_ack_pending": 1,
        "max_deliver": -1,
    }
    subjects = sorted(config.handlers)
    if len(subjects) > 1:  # with a start time, NATS could then skip later messages, too
        return settings | {"filter_subjects": subjects}
    if config.start_time:
        settings |= {"deliver_policy": "by_start_time", "opt_start_time": config.start_time.isoformat()}
    return settings | {"filter_subject": subjects[0]}


def _check_subjects(stream: Any, config: Config) -> None:
    """NATS accepts a filter that can match nothing, such as a topic without its prefix."""
    if any(map(stream.get, ("mirror", "sources", "subject_transform"))):  # its messages can have any subject
        return
    for subject in config.handlers:
        if not any(overlap(subject, stored) for stored in stream["subjects"]):
            raise SetupError(
                f"handlers: {subject!r} is not in the stream {config.stream}, which has {stream['subjects']}"
            )


def _fault_of(settings: Any) -> str | None:
    if settings.get("deliver_subject") or not settings.get("durable_name"):
        return "is no durable pull consumer"
    if settings.get("priority_groups"):
        return "is pinned or has priority_groups, as one of a service in Go does"
    if settings["ack_policy"] != "explicit":
        return "has an ack_policy that is not explicit, so a failed event can count as done"
    if settings.get("max_deliver", 0) > 0:
        return "has max_deliver, so JetStream silently skips an event that keeps failing"
    if settings.get("headers_only"):
        return "has headers_only, so its events lack their payloads"
    if settings.get("inactive_threshold"):
        return "has an inactive_threshold, so JetStream can forget its progress"
    if 0 < settings.get("max_expires", 0) < SECOND:
        return "has a max_expires below a second, so JetStream refuses each fetch"
    return None


def _warnings_of(settings: Any, config: Config) -> list[str]:
    warnings = []
    filters = settings.get("filter_subjects") or [settings.get("filter_subject") or ">"]
    if lacking := uncovered(list(config.handlers), filters):
        flags = [f"--filter={subject}" for subject in uncovered(filters, lacking) + lacking]
        command = shlex.join(["nats", "consumer", "edit", config.stream, config.name, *flags])
        warnings.append(
            f"skips the events of {', '.join(lacking)}, which its filter lacks; "
            f"follow {_MANUAL}any-language.md#add-a-subject with this command: {command}"
        )
    if settings.get("max_ack_pending") != 1:
        warnings.append("keeps no order, because its max_ack_pending is not 1")
    return warnings
