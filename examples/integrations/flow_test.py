"""Follows an order from its INSERT to its shipment, through relay and NATS. It needs pytest and httpx2.

sh with-relay.sh pytest flow_test.py
"""

import os
import time
from collections.abc import Iterator
from uuid import UUID

import pytest
from fastapi.testclient import TestClient
from sqlalchemy import create_engine
from sqlalchemy.orm import Session

from ordering_sqlalchemy import Order, url
from shipping_fastapi import app
from shipping_sqlalchemy import Shipment

# On any other servers, the test would drop your tables and take your service's events.
pytestmark = pytest.mark.skipif("WITH_RELAY" not in os.environ, reason="it needs with-relay.sh")


@pytest.fixture
def db() -> Iterator[Session]:
    """Recreate the application's tables. The outbox and the inbox are no models, so they stay."""
    with create_engine(url, isolation_level="AUTOCOMMIT").connect() as connection:
        for metadata in (Order.metadata, Shipment.metadata):
            metadata.drop_all(connection)
            metadata.create_all(connection)
        yield Session(connection)


def test_an_order_is_shipped(db: Session) -> None:
    with TestClient(app) as client:  # this starts the consumer
        order = UUID(client.post("/orders?customer=ann").json())
        deadline = time.monotonic() + 30
        while not db.get(Shipment, order):
            assert time.monotonic() < deadline, "the order was not shipped"
            time.sleep(0.1)
