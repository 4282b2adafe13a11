"""Skips of tests that need file systems in image files, or cgroups."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from harness.disks.disk import NoDisks
from harness.nodes.memory_limit import NoCgroups


@contextmanager
def if_applicable() -> Iterator[None]:
    """Reports a test as not applicable where even root cannot mount images or limit memory, as in most containers."""
    try:
        yield
    except (NoDisks, NoCgroups) as reason:
        pytest.skip(f"not applicable: {reason}")
