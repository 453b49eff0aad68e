"""The service's JetStream consumer.

It sends JetStream's requests itself. The client's own methods would update a consumer that another replica has just
created, and hide its priority groups.
"""

import logging
import shlex
import time
from collections.abc import Awaitable, Callable
from typing import Any

import nats.errors
from nats.js.errors import APIError

from ._broker import SECOND, Broker
from ._config import Config
from ._errors import SetupError, describe
from ._partitions import Durable
from ._subjects import overlap, uncovered

log = logging.getLogger("relay_inbox")

_NO_CONSUMER = 10014
_NO_STREAM = 10059
_PENDING_FILTER = "relay.filter_pending"  # in the metadata, as in Go
_PARTITIONS = "relay.partitions"  # likewise
_WARN_EVERY_SECONDS = 300
_MANUAL = "https://github.com/relay/relay/blob/main/docs/"


class Consumer:
    """Creates, checks and reads one of the service's JetStream consumers. The loops share it."""

    def __init__(self, config: Config, broker: Broker, durable: Durable) -> None:
        self.durable = durable
        self.keeps_order = True  # it has only one message in flight
        self._config = config
        self._broker = broker
        self._path = f"{config.stream}.{durable.name}"
        self._must_tell_partitions = durable.partitions > 0
        self._warned: list[str] = []
        self._next_warning = 0.0

    async def ensure(self, start: Callable[[], Awaitable[str | None]]) -> Any:
        """Create the JetStream consumer if it is missing, check its settings, and return its info.

        start returns where a new consumer begins. One that exists keeps its settings, but for the number of partitions.
        """
        try:
            info = await self.info()
        except APIError as err:
            if err.err_code != _NO_CONSUMER:
                raise
            info = await self._create(await start())
        if _pending_filter_of(info["config"]):
            info = await self._complete_filter(info["config"])
        if fault := _fault_of(info["config"], self._config):
            raise SetupError(
                f"the JetStream consumer {self.durable.name!r} {fault}; "
                f"see {_MANUAL}reference/clients.md#the-jetstream-consumer"
            )
        if self._must_tell_partitions:  # only once, so that replicas with two numbers do not keep overwriting it
            info = await self._tell_partitions(info)
            self._must_tell_partitions = False
        self.keeps_order = info["config"].get("max_ack_pending") == 1
        self._warn(_warnings_of(info["config"], self._config.stream, self.durable))
        return info

    async def info(self) -> Any:
        return await self._broker.request(f"CONSUMER.INFO.{self._path}")

    async def stream_info(self) -> Any:
        return await self._broker.request(f"STREAM.INFO.{self._config.stream}")

    async def has_acks(self) -> bool:
        try:
            info = await self.info()
        except APIError as err:
            if err.err_code not in (_NO_CONSUMER, _NO_STREAM):
                raise
            return False
        return bool(info["ack_floor"]["consumer_seq"])

    async def _create(self, start: str | None) -> Any:
        stream = await self.stream_info()
        _check_subjects(stream["config"], self.durable)
        info = await self._put("create", _settings_for(self.durable, start))
        log.info("created the JetStream consumer %r", self.durable.name)
        return info

    async def _complete_filter(self, settings: Any) -> Any:
        """Move the pending subjects from the JetStream consumer's metadata to its filter, and return its new info."""
        metadata = {key: value for key, value in settings["metadata"].items() if key != _PENDING_FILTER}
        return await self._update(settings | {"filter_subjects": _pending_filter_of(settings), "metadata": metadata})

    async def _tell_partitions(self, info: Any) -> Any:
        """Write the service's number of partitions into the consumer's metadata if it differs, and return the info.

        `relay status` compares that number with the subject's.
        """
        settings = info["config"]
        metadata = settings.get("metadata", {}) | _metadata_of(self.durable)
        if metadata == settings.get("metadata"):
            return info
        try:
            return await self._update(settings | {"metadata": metadata})
        except nats.errors.Error as err:  # the service works without it, as for a user who may not update consumers
            self._warn([f"keeps its metadata: {describe(err)}"])
            return info

    async def _update(self, settings: object) -> Any:
        """Change the consumer's settings, and return its new info."""
        await self._put("update", settings)
        return await self.info()  # a server that has restarted answers an update with the former settings

    async def _put(self, action: str, settings: object) -> Any:
        request = {"stream_name": self._config.stream, "action": action, "config": settings}
        return await self._broker.request(f"CONSUMER.CREATE.{self._path}", request)

    def _warn(self, warnings: list[str]) -> None:
        """Log the warnings if they have changed, and otherwise every five minutes."""
        if warnings == self._warned and time.monotonic() < self._next_warning:
            return
        self._warned = warnings
        self._next_warning = time.monotonic() + _WARN_EVERY_SECONDS
        for warning in warnings:
            log.warning("the JetStream consumer %r %s", self.durable.name, warning)


def _metadata_of(durable: Durable) -> dict[str, str]:
    return {_PARTITIONS: str(durable.partitions)} if durable.partitions else {}


def _settings_for(durable: Durable, start: str | None) -> dict[str, object]:
    settings: dict[str, object] = {
        "name": durable.name,
        "durable_name": durable.name,
        "deliver_policy": "all",
        "ack_policy": "explicit",
        "ack_wait": 10 * SECOND,
        "max_ack_pending": 1,
        "max_deliver": -1,
    }
    if durable.partitions:
        settings["metadata"] = _metadata_of(durable)
    subjects = durable.subjects
    if start:
        settings |= {"deliver_policy": "by_start_time", "opt_start_time": start}
    if len(subjects) == 1:
        return settings | {"filter_subject": subjects[0]}
    if start:
        # With a start and several subjects, NATS can begin too late. So the filter follows in a second step, which any
        # replica can take.
        return settings | {"metadata": _metadata_of(durable) | {_PENDING_FILTER: " ".join(subjects)}}
    return settings | {"filter_subjects": subjects}


def _pending_filter_of(settings: Any) -> list[str]:
    """Return the subjects that a consumer's metadata has for a filter that is not set yet."""
    if settings.get("filter_subjects") or settings.get("filter_subject"):
        return []
    return str(settings.get("metadata", {}).get(_PENDING_FILTER, "")).split()


def _check_subjects(stream: Any, durable: Durable) -> None:
    """Raise SetupError if the stream cannot have a handler's subject.

    NATS accepts a filter that can match nothing, such as a topic without its prefix.
    """
    if any(map(stream.get, ("mirror", "sources", "subject_transform"))):  # its messages can have any subject
        return
    for subject in durable.subjects:
        if not any(overlap(subject, stored) for stored in stream["subjects"]):
            raise SetupError(
                f"handlers: {subject!r} is not in the stream {stream['name']}, which has {stream['subjects']}"
            )


def _fault_of(settings: Any, config: Config) -> str | None:
    """Say why the service cannot use a consumer with these settings, or return None if it can."""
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
    if config.concurrency > 1 and settings.get("max_ack_pending") != 1:
        return "has a max_ack_pending other than 1, so with concurrency its events would be queued out of order"
    return None


def _warnings_of(settings: Any, stream: str, durable: Durable) -> list[str]:
    warnings = []
    filters = settings.get("filter_subjects") or [settings.get("filter_subject") or ">"]
    if lacking := uncovered(durable.subjects, filters):
        flags = [f"--filter={subject}" for subject in uncovered(filters, lacking) + lacking]
        command = shlex.join(["nats", "consumer", "edit", stream, durable.name, *flags])
        warnings.append(
            f"skips the events of {', '.join(lacking)}, which its filter lacks; "
            "if that is intended, or you are removing the subject, change the handlers instead; "
            f"otherwise follow {_MANUAL}changing-subjects.md#python-and-typescript with this command: {command}"
        )
    if settings.get("max_ack_pending") != 1:
        warnings.append("keeps no order, because its max_ack_pending is not 1")
    partitions = settings.get("metadata", {}).get(_PARTITIONS)
    if durable.partitions and partitions != str(durable.partitions):
        warnings.append(
            f"is not marked for this replica's {durable.partitions} partitions: "
            "give each replica the number of relay's subject, and then restart one"
        )
    return warnings
