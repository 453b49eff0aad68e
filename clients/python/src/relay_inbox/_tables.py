"""Creates the inbox's tables, and judges those that exist."""

import logging
import secrets
from importlib.resources import files

import psycopg

from ._database import Database
from ._errors import SetupError

log = logging.getLogger("relay_inbox")

_MISSING = """SELECT string_agg(name, ', ') FROM unnest('{processed_events,inbox_dead,inbox_horizons}'::text[]) name
    WHERE to_regclass(name) IS NULL"""
# In an earlier schema of the search_path, a new and empty processed_events would hide the one that has the ids.
_USE_ITS_SCHEMA = """SELECT set_config('search_path', relnamespace::regnamespace::text, true) FROM pg_class
    WHERE oid = to_regclass('processed_events')"""
_INSERT = "INSERT INTO processed_events (consumer, event_id) VALUES (%s, %s) ON CONFLICT "
_DROPPED = "https://github.com/relay/relay/blob/main/docs/runbook.md#the-inboxs-tables-were-dropped"
_GRANTS = "https://github.com/relay/relay/blob/main/docs/production.md#6-prepare-the-consumers"
_HELP = "https://github.com/relay/relay/blob/main/docs/reference/inbox.md#a-table-of-your-own"

# The classes of SQLSTATE that are about a table, its schema or a privilege, and so do not pass like an outage.
_LASTING = ("0A", "22", "23", "3F", "42", "55000", "P0")
_NO_SUCH_KEY = "42P10"
_NO_PRIVILEGE = "42501"
_NO_SCHEMA = "3F000"


async def prepare_tables(db: Database, name: str, has_acks: bool) -> None:
    """Create the inbox's missing tables, and raise SetupError if processed_events cannot hold the claims.

    The caller must find out has_acks first. Later, the acks could be those of a replica that has just created the
    tables.
    """
    (missing,) = await db.row(_MISSING)
    is_new = "processed_events" in (missing or "")
    # A table that is refused stays as it was. After the probe, a needless commit would wait for a synchronous standby.
    async with db.bookkeeping(commit=bool(missing)):
        if missing:
            await _create(db, missing, is_new)
        await db.execute("SAVEPOINT probe")
        if fault := await _fault_of_claims(db, name):
            raise SetupError(f"the table processed_events {fault}; see {_HELP}")
        await db.execute("ROLLBACK TO probe")
        if is_new and has_acks:
            log.error(
                "the service has created processed_events although the JetStream consumer has acks, so this is another "
                "database, or a migration tool has dropped the inbox: "
                "if the effects still exist, restore the tables, and neither redeliver nor recreate the consumer; see %s",
                _DROPPED,
            )


async def _create(db: Database, missing: str, is_new: bool) -> None:
    log.info("creating the inbox's tables")
    ddl = files("relay_inbox").joinpath("inbox.sql").read_text("utf-8")
    try:
        await db.execute(_USE_ITS_SCHEMA)
        if is_new:
            await db.execute(ddl)
        else:  # a large table may get an index
            await db.execute_without_deadline(ddl)
    except psycopg.Error as err:
        if not (err.sqlstate or "").startswith(_LASTING):
            raise
        raise SetupError(f"missing tables: {missing}; {_why_not_created(err)}") from None


def _why_not_created(err: psycopg.Error) -> str:
    """Say why PostgreSQL has refused to create the tables, and what to do about it."""
    refusal = err.diag.message_primary
    if err.sqlstate == _NO_SCHEMA:
        return f"the search_path has no schema that exists and that this role may use: {refusal}"
    if err.sqlstate == _NO_PRIVILEGE:
        return (
            f"this role cannot create them: {refusal}; check the search_path, "
            f"or run `relay outbox ddl --inbox` as a migration, and give this role the grants of {_GRANTS}"
        )
    return f"PostgreSQL refuses to create them: {refusal}; see {_HELP}"


async def _fault_of_claims(db: Database, name: str) -> str | None:
    """Say what is wrong with processed_events, if anything, by inserting two trial claims.

    It raises SetupError if the role lacks a privilege, which is no fault of the table.
    Claiming one id twice would not test the key: now() stands still, so a key with processed_at would pass.
    """
    probe = f"probe {secrets.token_hex(6)}"
    try:
        await db.execute(_INSERT + "(consumer, event_id) DO NOTHING", name, probe)
        other_service = await db.execute(_INSERT + "DO NOTHING", probe, probe)
    except psycopg.Error as err:
        if err.sqlstate == _NO_SUCH_KEY:
            return "has no unique key on (consumer, event_id)"
        if err.sqlstate == _NO_PRIVILEGE:
            raise SetupError(
                f"this role may not claim an event: {err.diag.message_primary}; for its grants, see {_GRANTS}"
            ) from None
        if not (err.sqlstate or "").startswith(_LASTING):
            raise
        return f"refuses a claim: {err.diag.message_primary}"
    return None if other_service.rowcount == 1 else "has a key without consumer, so it would skip events"
