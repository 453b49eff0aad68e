import copy
from typing import Any

from cases import Case, each_case

from relay_inbox._history import _updated


def info_of(consumer: Case) -> dict[str, Any]:
    """Return a case's consumer as JetStream reports it."""
    subjects = consumer["filter"]
    config = {}
    if len(subjects) == 1:
        config["filter_subject"] = subjects[0]
    if len(subjects) > 1:
        config["filter_subjects"] = subjects
    delivered = {"consumer_seq": consumer["deliveries"], "stream_seq": consumer["sequence"]}
    return {"created": consumer["created"], "ts": consumer["at"], "config": config, "delivered": delivered}


def check(case: Case) -> None:
    stored = copy.deepcopy(case["stored"])
    history = _updated(stored, info_of(case["consumer"]), case["handlers"], case.get("former_filter"))
    assert history == (case["want"] or case["stored"])
    assert stored == case["stored"], "the caller compares the result with what it has passed"


@each_case("history.json", "all_languages")
def test_positions_are_recorded_as_in_go(case: Case) -> None:
    check(case)


@each_case("history.json", "packages")
def test_moves_gaps_and_lacking_subjects_are_recorded(case: Case) -> None:
    check(case)


def test_the_history_keeps_the_latest_hundred_filters() -> None:
    history: dict[str, Any] = {}
    for n in range(101):
        at = f"2027-01-15T09:00:00.{n:03}Z"
        consumer = {"created": "2027-01-15T08:00:00Z", "filter": [f"s{n}"], "deliveries": n, "sequence": n, "at": at}
        history = _updated(history, info_of(consumer), [f"s{n}"], None)
    assert [entry["subjects"] for entry in history["filters"]] == [[f"s{n}"] for n in range(1, 101)]
