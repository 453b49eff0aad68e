"""Creates the inbox's tables, and judges those that exist."""

import secrets
from importlib.resources import files

import psycopg

from ._database import Database
from ._errors import SetupError

_MISSING = """SELECT string_agg(name, ', ') FROM unnest('{processed_events,inbox_dead,inbox_horizons}'::text[]) name
    WHERE to_regclass(name) IS NULL"""
# In an earlier schema of the search_path, a new and empty processed_events would hide the one that has the ids.
_USE_ITS_SCHEMA = """SELECT set_config('search_path', relnamespace::regnamespace::text, true) FROM pg_class
    WHERE oid = to_regclass('processed_events')"""
_INSERT = "INSERT INTO processed_events (consumer, event_id) VALUES (%s, %s) ON CONFLICT "
_HELP = "https://github.com/relay/relay/blob/main/docs/reference/inbox.md#a-table-of-your-own"

# The classes of SQLSTATE that are about a table, its schema or a privilege, and so do not pass like an outage.
_LASTING = ("0A", "22", "23", "3F", "42", "55000", "P0")
_NO_SUCH_KEY = "42P10"


async def prepare_tables(db: Database, name: str) -> None:
    connection = await db.connect()
    async with connection.transaction():  # so a table that is refused stays as it was
        await _create_missing(db)
        async with connection.transaction(force_rollback=True):
            fault = await _fault_of_claims(db, name)
        if fault:
            raise SetupError(f"the table processed_events {fault}; see {_HELP}")


async def _create_missing(db: Database) -> None:
    (missing,) = await db.row(_MISSING)
    if not missing:
        return
    try:
        await db.execute(_USE_ITS_SCHEMA)
        await db.execute(files("relay_inbox").joinpath("inbox.sql").read_text("utf-8"))
    except psycopg.Error as err:
        if not (err.sqlstate or "").startswith(_LASTING):
            raise
        raise SetupError(
            f"missing tables: {missing}; check the search_path, or run `relay outbox ddl --inbox` as a migration, "
            f"because this role cannot create them: {err.diag.message_primary}"
        ) from None


async def _fault_of_claims(db: Database, name: str) -> str | None:
    """Try the key. Claiming one id twice would not do: now() stands still, so a key with processed_at would pass."""
    probe = f"probe {secrets.token_hex(6)}"
    try:
        await db.execute(_INSERT + "(consumer, event_id) DO NOTHING", name, probe)
        other_service = await db.execute(_INSERT + "DO NOTHING", probe, probe)
    except psycopg.Error as err:
        if err.sqlstate == _NO_SUCH_KEY:
            return "has no unique key on (consumer, event_id)"
        if not (err.sqlstate or "").startswith(_LASTING):
            raise
        return f"refuses a claim: {err.diag.message_primary}"
    return None if other_service.rowcount == 1 else "has a key without consumer, so it would skip events"
