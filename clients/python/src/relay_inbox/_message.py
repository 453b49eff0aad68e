"""What a handler gets."""

import json
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from psycopg import AsyncConnection

from ._errors import PermanentError


@dataclass(frozen=True, kw_only=True)
class Message:
    """A delivered event. Its id is the header Nats-Msg-Id, which is the same in each delivery."""

    id: str
    subject: str
    data: bytes
    headers: Mapping[str, str] = field(default_factory=dict)

    @property
    def aggregate_id(self) -> str | None:
        """The entity that the event is about, if the producer has named one."""
        return self.headers.get("Relay-Aggregate-Id")

    def json(self) -> Any:
        """Parse the payload, or raise PermanentError if it is no JSON."""
        try:
            return json.loads(self.data)
        except ValueError as err:
            raise PermanentError(f"the payload is no JSON: {err}") from err


Handler = Callable[[AsyncConnection[Any], Message], Awaitable[object]]
"""Gives an event its effect, in the connection's open transaction. It neither commits nor rolls back."""
