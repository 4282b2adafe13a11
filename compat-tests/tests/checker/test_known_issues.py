"""Tests that the known issues, the roadmap and the table of old rows agree with each other."""

import re
from collections import Counter

from harness import settings

PAGE = (settings.CHECKOUT / "docs/known-issues.md").read_text()
ROADMAP = (settings.CHECKOUT / "docs/roadmap.md").read_text()
TABLES = (settings.CHECKOUT / ".github/known-issues-0.3.0.md").read_text()
OLD_TABLE = TABLES.partition("\n## Entries added since")[0]
NEXT_ID = int(re.search(r"The next free id is OT-(\d+)", PAGE)[1])

#: All severities except the lowest.
SERIOUS = ["Data loss", "Security", "Outage"]

#: The number of rows that the list of known issues had in version 0.3.0.
OLD_ROWS = 247


def bugs() -> list[tuple[int, str, str]]:
    """Returns the id, the area and the text of each entry."""
    entries = []
    for section in PAGE.split("\n## ")[1:]:
        head, *parts = section.split("\n### ")
        for part in parts:
            heading, _, text = part.partition("\n")
            entries.append((int(heading.removeprefix("OT-")), head.splitlines()[0], text.strip()))
    return entries


def severity(text: str) -> str:
    return text.partition(":")[0].removeprefix("**")


def open_ids() -> list[int]:
    """Returns the ids of the entries in the known issues and in the roadmap."""
    return [number for number, _, _ in bugs()] + [int(number) for number in re.findall(r"\*\*OT-(\d+)\*\*", ROADMAP)]


def row_ids(table: str) -> list[int]:
    return [int(number) for number in re.findall(r"^\| OT-(\d+) \|", table, re.M)]


def test_ids_are_unique_and_below_the_next_one():
    ids = open_ids()
    assert [number for number, count in Counter(ids).items() if count > 1] == []
    assert max(ids) < NEXT_ID


def test_each_bug_has_a_severity_and_a_workaround():
    assert [number for number, _, text in bugs() if severity(text) not in [*SERIOUS, "Minor"]] == []
    assert [number for number, _, text in bugs() if "\n*Workaround:* " not in text] == []


def test_introduction_links_to_exactly_the_serious_bugs():
    linked = {int(number) for number in re.findall(r"\[OT-(\d+)\]\(#ot-\1\)", PAGE.partition("\n## ")[0])}
    assert linked == {number for number, _, text in bugs() if severity(text) in SERIOUS}


def test_table_has_each_old_row_once():
    assert row_ids(OLD_TABLE) == list(range(1, OLD_ROWS + 1))


def test_each_id_has_an_entry_or_a_row():
    """An entry that leaves the known issues or the roadmap needs a row that gives the reason."""
    assert sorted(set(range(1, NEXT_ID)) - {*open_ids(), *row_ids(TABLES)}) == []


def test_old_rows_keep_the_severity_of_the_table():
    recorded = dict(re.findall(r"^\| OT-(\d+) \|.*\| bug, ([a-z ]+) \| \[Listed\]", OLD_TABLE, re.M))
    assert recorded == {str(number): severity(text).lower() for number, _, text in bugs() if number <= OLD_ROWS}
