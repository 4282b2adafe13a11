"""Skips of tests that need file systems in image files."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from harness.disks.disk import NoDisks


@contextmanager
def if_applicable() -> Iterator[None]:
    """Reports a test as not applicable where even root cannot mount images, for example in most containers."""
    try:
        yield
    except NoDisks as reason:
        pytest.skip(f"not applicable: {reason}")
