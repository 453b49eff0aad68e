"""A test of the API that starts no consumer, so it needs no NATS. It needs pytest and httpx2.

DATABASE_URL=postgres://... pytest shipping_fastapi_test.py
"""

from collections.abc import Iterator
from unittest.mock import AsyncMock

import pytest
from fastapi.testclient import TestClient

from shipping_fastapi import app


@pytest.fixture
def client(monkeypatch: pytest.MonkeyPatch) -> Iterator[TestClient]:
    monkeypatch.setattr("shipping_fastapi.consume", AsyncMock())
    with TestClient(app) as client:
        yield client


def test_the_service_is_alive(client: TestClient) -> None:
    assert client.get("/livez").status_code == 200
