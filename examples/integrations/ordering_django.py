"""Writes an event in a transaction of Django. Call emit inside transaction.atomic(), beside the change of your data."""
# Django ships no types.
# mypy: disable-error-code="import-untyped"

import json

from django.core.serializers.json import DjangoJSONEncoder
from django.db import connection


def emit(topic: str, aggregate: str, payload: object) -> None:
    with connection.cursor() as cursor:
        cursor.execute(
            "INSERT INTO outbox (topic, aggregate_id, payload) VALUES (%s, %s, %s::text::jsonb)",
            [topic, aggregate, json.dumps(payload, cls=DjangoJSONEncoder)],
        )
