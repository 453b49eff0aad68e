from datetime import datetime, timedelta, timezone

from cases import Case, each_case

from relay_inbox._event import parse_time

EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)


@each_case("times.json", "times")
def test_a_time_is_read_to_the_microsecond(case: Case) -> None:
    microseconds = case["microseconds"]
    want = None if microseconds is None else EPOCH + timedelta(microseconds=microseconds)
    assert parse_time(case["text"]) == want


def test_a_missing_header_is_no_time() -> None:
    assert parse_time(None) is None
