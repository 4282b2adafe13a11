"""Tests how a probe measures the time without success."""

import time

from harness.clients.probe import Watch, longest


def test_returns_the_longest_time_without_success():
    """Only gaps between the failure and the final success count. Earlier and later successes do not matter."""
    assert longest(10, [], 10) == 0
    assert longest(10, [13], 13) == 3
    assert longest(10, [9, 11, 16, 12, 17, 40], 17) == 4


def test_ends_with_a_try_that_began_after_the_fault():
    """An attempt that succeeds while the victim still serves requests does not end the measurement."""
    over, seen = iter([False, False, True]), []
    watch = Watch([lambda: seen.append(1) or True], began=time.monotonic(), over=lambda: next(over))
    watch.seconds()
    assert len(seen) == 3 and watch.last == watch.worked[2:]


def test_returns_infinity_without_success():
    assert Watch([lambda: False], began=0, over=lambda: True, patience=0).seconds() == float("inf")
