"""Chooses the tests of a run, and decides which of them run alone."""

import re
import tomllib
from collections import Counter

from conformance import suite


def read_patterns(text: str) -> list[str]:
    """Returns the first word of each line that is neither empty nor a comment."""
    return re.findall(r"^[^#\s]\S*", text, re.MULTILINE)


def matching(tests: list[str], patterns: list[str]) -> list[str]:
    """Returns each matching test once, in the order of the patterns.

    A pattern without a match is an error, because a renamed test would otherwise leave its list unnoticed.
    """
    selected = []
    for pattern in patterns:
        found = list(filter(re.compile(pattern).search, tests))
        if not found:
            raise ValueError(f"no test has {pattern} in its name")
        selected += found
    return list(dict.fromkeys(selected))


def slice_of(tests: list[str], number: int, count: int) -> list[str]:
    """Returns one of `count` parts with similar numbers of tests. `number` counts from 1.

    Classes are not split. From the largest to the smallest, each class joins the part that has the fewest tests so far.
    """
    sizes = Counter(map(suite.class_of, tests))
    totals = [0] * count
    part_of = {}
    for name in sorted(sizes, key=lambda name: (-sizes[name], name)):
        part_of[name] = totals.index(min(totals))
        totals[part_of[name]] += sizes[name]
    return [test for test in tests if part_of[suite.class_of(test)] == number - 1]


def timing_tests(tests: list[str], text: str) -> set[str]:
    """Returns the tests that `text`, in the format of `alone.toml`, wants to run alone."""
    entries = tomllib.loads(text)["alone"]
    if not all(entry.get("reason") for entry in entries):
        raise ValueError("each entry of alone.toml needs a reason")
    return set(matching(tests, [pattern for entry in entries for pattern in entry["patterns"]]))
