"""Follows the savepoints of one attempt.

They nest, but the transactions of an ORM, which they stand for, can overlap with other statements. A rollback then
undoes a write whose sender takes it for done.
"""

import re
from contextvars import ContextVar
from dataclasses import dataclass

# The connection of session_on that is sending a statement. The handler's own statements have None.
sender: ContextVar[object] = ContextVar("sender", default=None)

_COMMAND = re.compile(
    r'(?:^|;)\s*(savepoint|release|rollback\s+(?:work\s+|transaction\s+)?to)\s+(?:savepoint\s+)?("[^"]+"|\w+)',
    re.IGNORECASE,
)


@dataclass
class _Savepoint:
    name: str
    sender: object
    shared: bool = False  # another sender's statement has run since


class Savepoints:
    """The open savepoints of one attempt, and whether a rollback has undone another sender's statement."""

    def __init__(self) -> None:
        self._open: list[_Savepoint] = []  # the innermost first
        self._has_undone_others = False

    @property
    def fault(self) -> str | None:
        """The reason why the attempt must not commit once its handler has ended, if there is one."""
        if self._has_undone_others:
            return "a rollback has also undone a statement from outside its transaction: run them in turn"
        if any(savepoint.sender is not None for savepoint in self._open):
            return "the handler has left a transaction of its ORM open"
        return None

    def note_statement(self) -> None:
        """Mark as shared each open savepoint that another sender (an ORM session, or the handler itself) has set, so
        that a rollback to it fails the attempt.

        It is called after any successful statement, such as a COPY.
        """
        for savepoint in self._open:
            if savepoint.sender is not sender.get():
                savepoint.shared = True

    def follow(self, query: str) -> None:
        """Update the open savepoints for each SAVEPOINT, RELEASE and ROLLBACK TO in a query that has succeeded."""
        for command, name in _COMMAND.findall(query):
            self._follow(command.lower(), name.strip('"').lower())

    def _follow(self, command: str, name: str) -> None:
        if command == "savepoint":
            self._open.insert(0, _Savepoint(name, sender.get()))
            return
        names = [savepoint.name for savepoint in self._open]
        if name not in names:
            return
        depth = names.index(name)
        if command == "release":
            del self._open[: depth + 1]
            return
        if self._open[depth].shared:
            self._has_undone_others = True
        del self._open[:depth]  # a rollback keeps its own savepoint
