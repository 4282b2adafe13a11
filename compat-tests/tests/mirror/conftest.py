"""Fixtures for the tests of mirrors. `harness/mirroring.py` has the functions."""

import pytest

from harness import mirroring


@pytest.fixture
def pair(new_broker):
    """Starts a source and a destination, each with further settings: `source, destination = pair({"key": "value"})`."""

    def start(source: dict[str, str] | None = None, destination: dict[str, str] | None = None):
        return mirroring.started(*(new_broker(mirroring.properties() | (own or {})) for own in (source, destination)))

    return start
