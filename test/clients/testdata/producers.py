"""Writes events with the manual's recipe that the variable ORM names: an object, an array, and one that is rolled back."""
# Django ships no types.
# mypy: disable-error-code="import-untyped"

import asyncio
import os
from contextlib import suppress

import django
import ordering_django
import ordering_sqlalchemy
from django.conf import settings
from django.db import transaction
from psycopg.conninfo import conninfo_to_dict
from sqlalchemy.ext.asyncio import AsyncSession

PAYLOADS = {"object": {"text": "it's 100 %s"}, "array": [1, "two"], "undone": {}}


class Rollback(Exception):
    pass


async def in_sqlalchemy() -> None:
    for topic, payload in PAYLOADS.items():
        with suppress(Rollback):
            async with AsyncSession(ordering_sqlalchemy.engine) as session, session.begin():
                await ordering_sqlalchemy.emit(session, topic, "order-1", payload)
                if topic == "undone":
                    raise Rollback


def in_django() -> None:
    options = conninfo_to_dict(os.environ["DATABASE_URL"])
    database = {"ENGINE": "django.db.backends.postgresql", "NAME": options.pop("dbname"), "OPTIONS": options}
    settings.configure(DATABASES={"default": database})
    django.setup()
    for topic, payload in PAYLOADS.items():
        with suppress(Rollback), transaction.atomic():
            ordering_django.emit(topic, "order-1", payload)
            if topic == "undone":
                raise Rollback


if os.environ["ORM"] == "Django":
    in_django()
else:
    asyncio.run(in_sqlalchemy())
