import pytest
from cases import Case, each_case

from relay_inbox._partitions import Durable, durables_of, pattern_of


@each_case("partitions.json", "accepted")
def test_which_consumers_a_service_reads(case: Case) -> None:
    want = [Durable(name, subjects, case["partitions"]) for name, subjects in case["consumers"].items()]
    assert durables_of("shipping", case["subjects"]) == want


@each_case("partitions.json", "refused")
def test_a_misused_token_is_refused(case: Case) -> None:
    with pytest.raises(ValueError, match=case["error"]):
        durables_of("shipping", case["subjects"])


def test_the_last_consumer_needs_a_name_that_fits() -> None:
    assert len(durables_of("s" * 250, ["{partition:1024}"])) == 1024
    with pytest.raises(ValueError, match="exceeds 255 characters"):
        durables_of("s" * 251, ["{partition:1024}"])


def test_a_handler_takes_any_partition() -> None:
    assert pattern_of("outbox.{partition:8}.order.>") == "outbox.*.order.>"
