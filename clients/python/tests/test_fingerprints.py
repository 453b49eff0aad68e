import pytest
from cases import Case, each_case, load

from relay_inbox._event import Event
from relay_inbox._fingerprint import fingerprint_of, substitute_of

USUAL = load("fingerprints.json")["usual"]
HEADERS = {
    "position": "Relay-Position",
    "aggregate": "Relay-Aggregate-Id",
    "committed_at": "Relay-Committed-At",
    "repaired": "Relay-Repaired",
}


def event_with(changes: Case) -> Event:
    """Return the usual event with a case's changes."""
    fields = USUAL | changes
    headers = {header: fields[key] for key, header in HEADERS.items() if fields[key]}
    return Event(fields["id"], "OUTBOX", 1, "outbox.order", headers, fields["payload"].encode())


def substitute_after(stored: bytes | None, event: Event) -> str | None:
    own = fingerprint_of(event)
    assert own is not None
    return substitute_of(event, own, stored)


@each_case("fingerprints.json", "fingerprints")
def test_the_stored_bytes(case: Case) -> None:
    want = case["fingerprint"] and bytes.fromhex(case["fingerprint"])
    assert fingerprint_of(event_with(case["event"])) == want


@each_case("fingerprints.json", "collisions")
def test_a_second_event_with_a_recorded_id(case: Case) -> None:
    stored = fingerprint_of(event_with(case["first"]))
    assert substitute_after(stored, event_with(case["second"])) == case["substitute"]


@pytest.mark.parametrize("stored", [None, b"", b"\1" * 23], ids=["NULL", "empty", "too short"])
def test_a_claim_without_a_fingerprint_makes_a_duplicate(stored: bytes | None) -> None:
    assert substitute_after(stored, event_with({})) is None


def test_a_nul_in_the_aggregate_counts_as_what_inbox_held_stores_for_it() -> None:
    assert fingerprint_of(event_with({"aggregate": "a\0"})) == fingerprint_of(event_with({"aggregate": "a\ufffd"}))
