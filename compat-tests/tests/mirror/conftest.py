"""Fixtures for the tests of mirrors. `harness/mirroring.py` has the helper functions."""

import pytest

from harness import mirroring


@pytest.fixture(params=["ottla", pytest.param("kafka", marks=[pytest.mark.long, pytest.mark.heavy])])
def source_kind(request) -> str:
    """Runs a test with each kind of source."""
    return request.param


@pytest.fixture
def pair(new_broker):
    """Starts a source and a destination, each with further settings: `source, destination = pair({"key": "value"})`."""

    def start(source: dict[str, str] | None = None, destination: dict[str, str] | None = None, kind: str = "ottla"):
        first = new_broker(mirroring.properties() | (source or {}), target=kind)
        return mirroring.started(first, new_broker(mirroring.properties() | (destination or {})))

    return start
