"""What the tables and the role allow beyond claims and dead letters. A service works without any of it."""

from dataclasses import dataclass

from ._database import Database

# Queues need UTF8. In another encoding, inbox_held could refuse the aggregate or the headers of an event.
_READ = """SELECT
    (SELECT has_column_privilege(attrelid, attnum, 'SELECT') AND has_column_privilege(attrelid, attnum, 'INSERT')
        FROM pg_attribute
        WHERE attrelid = to_regclass('processed_events') AND attname = 'fingerprint' AND atttypid = 'bytea'::regtype),
    (SELECT has_column_privilege(attrelid, attnum, 'UPDATE') FROM pg_attribute
        WHERE attrelid = to_regclass('processed_events') AND attname = 'processed_at'),
    has_table_privilege(to_regclass('inbox_discarded'), 'INSERT'),
    (SELECT bool_and(has_table_privilege(to_regclass('inbox_held'), privilege)) AND getdatabaseencoding() = 'UTF8'
        FROM unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) privilege),
    (SELECT has_table_privilege(attrelid, 'SELECT') FROM pg_attribute
        WHERE attrelid = to_regclass('inbox_consumers') AND attname = 'history'),
    getdatabaseencoding() = 'UTF8'"""


@dataclass
class Access:
    """The optional features that the tables and the role's privileges allow.

    A field is None if its table or column is missing, and False if the role lacks a privilege.
    """

    fingerprints: bool | None = None
    renewals: bool | None = None
    discards: bool | None = None
    queues: bool | None = None
    start: bool | None = None
    unicode: bool = False  # the database can store any character

    async def read(self, db: Database) -> None:
        self.fingerprints, self.renewals, self.discards, self.queues, self.start, self.unicode = await db.row(_READ)
