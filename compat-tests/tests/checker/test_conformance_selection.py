"""The selections from Kafka's test suite omit no test, and the release list covers each API and each area."""

import re

import pytest

from conformance import selection, suite
from harness import settings

#: Forty classes with 1 to 40 tests.
TESTS = [f"kafka.Class{size}Test.test{number}" for size in range(1, 41) for number in range(size)]
RELEASE = (suite.HERE / "release.txt").read_text()


def slices(tests: list[str]) -> list[list[str]]:
    return [selection.slice_of(tests, number, 12) for number in range(1, 13)]


def test_slices_have_each_test_once():
    assert sorted(test for part in slices(TESTS) for test in part) == sorted(TESTS)


def test_slices_keep_classes_whole_and_sizes_similar():
    parts = slices(TESTS)
    assert sum(len(set(map(suite.class_of, part))) for part in parts) == 40
    assert max(map(len, parts)) < 1.2 * min(map(len, parts))


def test_slices_stay_when_the_order_of_tests_changes():
    tests = [f"kafka.Class{number}Test.test" for number in range(30)]
    assert list(map(set, slices(tests))) == list(map(set, slices(tests[::-1])))


def test_selects_a_test_once_when_two_patterns_match():
    assert selection.matching(["a.T.x", "a.T.y"], ["y", "T"]) == ["a.T.y", "a.T.x"]


def test_refuses_a_pattern_when_no_test_matches():
    with pytest.raises(ValueError, match="Renamed"):
        selection.matching(TESTS, ["Class1Test", "Renamed"])


def test_refuses_a_timing_test_when_it_has_no_reason():
    entry = "[[alone]]\npatterns = ['Class1Test']\n"
    assert selection.timing_tests(TESTS, entry + "reason = 'A quota.'") == {"kafka.Class1Test.test0"}
    with pytest.raises(ValueError, match="reason"):
        selection.timing_tests(TESTS, entry)


def test_release_list_has_a_section_for_each_area():
    assert set(re.findall(r"^## (.+)\n[^#\s]", RELEASE, re.MULTILINE)) == set(suite.AREAS)


def test_release_list_names_each_supported_api():
    table = (settings.CHECKOUT / "docs" / "API-SUPPORT.md").read_text()
    supported = set(re.findall(r"^\| \d+ \| (\w+) \| [^|]+ \| \d", table, re.MULTILINE))
    named = {word for apis in re.findall(r"^#   (?:sends|lacks) (.+)", RELEASE, re.MULTILINE) for word in apis.split()}
    assert len(supported) > 70
    assert named == supported
