"""Tests which records the disk campaign requires to survive after all nodes have lost power."""

import pytest

from harness.disks.logs import Log, Record, recoverable


def log(start: int, end: int) -> Log:
    return Log(start, end, [Record(offset, None, b"", 0, -1, 0) for offset in range(start, end)])


@pytest.mark.parametrize(
    ("ranges", "end"),
    [
        pytest.param([(0, 5), (0, 3), (0, 9)], 9, id="one-longer"),
        pytest.param([(0, 0), (0, 0), (0, 9)], 9, id="two-never-synced"),
        pytest.param([(5, 6), (0, 3), (0, 9)], 9, id="one-record-left"),
        pytest.param([(5, 5), (0, 7), (0, 9)], 9, id="two-continue"),
        pytest.param([(5, 5), (0, 5), (0, 9)], 9, id="linked-by-a-third"),
        pytest.param([(5, 5), (0, 3), (5, 9)], 9, id="same-start"),
        pytest.param([(5, 5), (0, 3), (0, 9)], 5, id="unproven"),
    ],
)
def test_demands_all_records_unless_no_epoch_links_the_logs(ranges, end):
    assert max(record.offset for record in recoverable([log(*one) for one in ranges])) == end - 1
