"""A handler that writes through Django. Django has its own connection, so a table of ids keeps each effect single.

pip install ../../clients/python "psycopg[binary]" django
CREATE TABLE handled_events (id text PRIMARY KEY)
DATABASE_URL=postgres://... NATS_URL=nats://... python shipping_django.py
"""
# Django ships no types.
# mypy: disable-error-code="import-untyped, misc"

import asyncio
import os

import django
from asgiref.sync import sync_to_async
from django.conf import settings
from django.db import close_old_connections, models, transaction
from psycopg import AsyncConnection
from psycopg.conninfo import conninfo_to_dict
from relay_inbox import Message, serve

# A project has its own settings, and calls asyncio.run(main()) in a management command.
options = conninfo_to_dict(os.environ["DATABASE_URL"])
database = {"ENGINE": "django.db.backends.postgresql", "NAME": options.pop("dbname"), "OPTIONS": options}
settings.configure(DATABASES={"default": database | {"CONN_MAX_AGE": 600, "CONN_HEALTH_CHECKS": True}})
django.setup()


class Shipment(models.Model):
    order_id = models.UUIDField(primary_key=True)

    class Meta:
        app_label = "shipping"
        db_table = "shipments"


class HandledEvent(models.Model):
    id = models.TextField(primary_key=True)

    class Meta:
        app_label = "shipping"
        db_table = "handled_events"


def ship_once(message: Message) -> None:
    close_old_connections()  # outside a request, Django would keep a broken connection
    with transaction.atomic():
        _, is_new = HandledEvent.objects.get_or_create(id=message.id)
        if is_new:
            Shipment.objects.create(order_id=message.json()["id"])


async def ship(_: AsyncConnection, message: Message) -> None:
    # By default all calls share one thread, and the wait for it would count towards the timeout.
    await sync_to_async(ship_once, thread_sensitive=False)(message)


async def main() -> None:
    await serve(
        name="shipping",
        database_url=os.environ["DATABASE_URL"],
        nats_url=os.environ["NATS_URL"],
        handlers={"outbox.order.placed": ship},
    )


if __name__ == "__main__":
    asyncio.run(main())
