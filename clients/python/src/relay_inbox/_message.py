"""What a handler gets."""

import json
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from psycopg import AsyncConnection

from ._errors import PermanentError


@dataclass(frozen=True, kw_only=True)
class Message:
    """A delivered event, as its handler gets it."""

    id: str
    """The event's id, from the header Nats-Msg-Id. It is the same in each delivery."""
    subject: str
    """The NATS subject on which the event was published."""
    data: bytes
    """The event's payload."""
    headers: Mapping[str, str] = field(default_factory=dict)
    """The message's headers, with one value for each name."""

    @property
    def aggregate_id(self) -> str | None:
        """The id of the entity that the event is about, if the producer has named one."""
        return self.headers.get("Relay-Aggregate-Id")

    def json(self) -> Any:
        """Parse the payload as JSON, or raise PermanentError if it is malformed."""
        try:
            return json.loads(self.data)
        except ValueError as err:
            raise PermanentError(f"the payload is no JSON: {err}") from err


Handler = Callable[[AsyncConnection[Any], Message], Awaitable[object]]
"""A function that gives an event its effect, in the open transaction tx. It neither commits nor rolls back."""
