"""The token {partition:N} in the handlers' subjects, which gives a service N JetStream consumers, as in Go."""

import re
from collections.abc import Iterable
from dataclasses import dataclass

_TOKEN = re.compile(r"(?<![^.])\{partition:([1-9][0-9]{0,3})\}(?![^.])")
_MOST_PARTITIONS = 1024
_LONGEST_NAME = 255  # of a JetStream consumer


@dataclass(frozen=True)
class Durable:
    """A JetStream consumer that the service reads."""

    name: str
    subjects: list[str]
    partitions: int = 0  # of the whole service, or 0 if it has none


def durables_of(name: str, subjects: Iterable[str]) -> list[Durable]:
    """Compute the names and subjects of a service's consumers: one for each partition, or else one with its name.

    It raises ValueError if the subjects misuse the token.
    """
    subjects = sorted(subjects)
    if not any("{partition" in subject for subject in subjects):
        return [Durable(name, subjects)]
    count, *others = {_partitions_of(subject) for subject in subjects}
    if others:
        raise ValueError("handlers: want the same number of partitions in each subject")
    if len(f"{name}-{count - 1}") > _LONGEST_NAME:
        raise ValueError(f"name: with the number of a partition, it exceeds {_LONGEST_NAME} characters")
    return [_durable_of(name, subjects, partition, count) for partition in range(count)]


def pattern_of(subject: str) -> str:
    """Return a handler's subject with * in place of the token {partition:N}.

    A dead letter thus finds its handler even after the number of partitions has changed.
    """
    return _TOKEN.sub("*", subject)


def _partitions_of(subject: str) -> int:
    """Parse N from a subject's {partition:N}, or raise ValueError unless it has just one, and no other braces."""
    numbers = [int(digits) for digits in _TOKEN.findall(subject)]
    has_other_braces = re.search("[{}]", pattern_of(subject))
    if len(numbers) != 1 or numbers[0] > _MOST_PARTITIONS or has_other_braces:
        raise ValueError(
            f"handlers: {subject!r} needs {{partition:N}} once, as a whole token, with N from 1 to {_MOST_PARTITIONS}, "
            "and wildcards in place of other columns"
        )
    return numbers[0]


def _durable_of(name: str, subjects: list[str], partition: int, count: int) -> Durable:
    filters = sorted(_TOKEN.sub(str(partition), subject) for subject in subjects)
    return Durable(f"{name}-{partition}", filters, count)
