"""An idempotent consumer of relay's events: `serve` gives each event one effect in the service's database."""

from ._errors import PermanentError, SetupError
from ._message import Handler, Message
from ._serve import serve

__all__ = ["Handler", "Message", "PermanentError", "SetupError", "serve"]
