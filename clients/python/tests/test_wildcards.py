import re

from cases import Case, each_case

from relay_inbox._subjects import as_regex, covers, is_pattern, overlap, uncovered


@each_case("wildcards.json", "patterns")
def test_which_texts_are_patterns(case: Case) -> None:
    assert is_pattern(case["text"]) == case["valid"]


@each_case("wildcards.json", "matches")
def test_a_pattern_and_its_regex_match_the_same_subjects(case: Case) -> None:
    assert covers(case["pattern"], case["subject"]) == case["matches"]
    # PostgreSQL's operator ~ also searches the whole text.
    assert bool(re.search(as_regex(case["pattern"]), case["subject"])) == case["matches"]


@each_case("wildcards.json", "pairs")
def test_two_patterns_cover_or_overlap(case: Case) -> None:
    assert covers(case["one"], case["other"]) == case["covers"]
    assert overlap(case["one"], case["other"]) == case["overlap"]
    assert overlap(case["other"], case["one"]) == case["overlap"]


@each_case("wildcards.json", "filters")
def test_which_subjects_a_filter_lacks(case: Case) -> None:
    assert uncovered(case["subjects"], case["filter"]) == case["uncovered"]
