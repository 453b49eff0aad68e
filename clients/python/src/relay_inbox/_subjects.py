"""NATS subjects with the wildcards * and >."""

import re

_TOKEN = r"(\*|[^\s.*>]+)"
_PATTERN = re.compile(rf"({_TOKEN}\.)*({_TOKEN}|>)")


def is_pattern(text: str) -> bool:
    return _PATTERN.fullmatch(text) is not None


def covers(wide: str, narrow: str) -> bool:
    """Tell whether the first NATS pattern matches every subject that the second matches."""
    for ours, theirs in zip(wide.split("."), narrow.split("."), strict=False):
        if ours == ">":
            return True
        if theirs == ">" or ours not in ("*", theirs):
            return False
    return wide.count(".") == narrow.count(".")


def overlap(one: str, other: str) -> bool:
    """Tell whether some subject matches both of two NATS patterns."""
    for tokens in zip(one.split("."), other.split("."), strict=False):
        if ">" in tokens:
            return True
        if "*" not in tokens and tokens[0] != tokens[1]:
            return False
    return one.count(".") == other.count(".")


def uncovered(subjects: list[str], patterns: list[str]) -> list[str]:
    """Return the subjects that no single one of the patterns covers."""
    return [subject for subject in subjects if not any(covers(pattern, subject) for pattern in patterns)]


def as_regex(pattern: str) -> str:
    """Return a regular expression for PostgreSQL that matches the same subjects as the pattern."""
    wildcards = {"*": "[^.]+", ">": ".+"}
    tokens = [wildcards.get(token) or re.escape(token) for token in pattern.split(".")]
    return "^" + "[.]".join(tokens) + "$"
