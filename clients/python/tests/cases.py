"""Reads the cases in clients/testdata, which the tests of TypeScript and Go run too."""

import json
import re
from pathlib import Path
from typing import Any

import pytest

Case = dict[str, Any]

_FOLDER = Path(__file__).parents[2] / "testdata"
_TIME_OF_DAY = re.compile(r'"(\d\d:\d\d:\d\d)"')


def load(file: str) -> Any:
    """Return the content of a file, with a date before each bare time of day."""
    text = (_FOLDER / file).read_text("utf-8")
    return json.loads(_TIME_OF_DAY.sub(r'"2027-01-15T\1Z"', text))


def each_case(file: str, group: str) -> pytest.MarkDecorator:
    """Return a decorator that runs a test once for each case of a group, under the case's name."""
    cases = load(file)[group]
    assert cases
    return pytest.mark.parametrize("case", cases, ids=[case["name"] for case in cases])
