"""Fixtures for the tests of tiered storage. `harness/tiering.py` has the helper functions."""

import shutil

import pytest

from harness import tiering
from harness.nodes.broker import Broker
from harness.wire.markers import UNVERIFIED


@pytest.fixture
def store(tmp_path):
    """An empty directory for the objects of a test's own brokers."""
    made = tmp_path / "store"
    made.mkdir()
    yield made
    shutil.rmtree(made, ignore_errors=True)


@pytest.fixture(scope="session")
def shared_store(tmp_path_factory):
    """The directory with the objects of the broker `tiered`."""
    return tmp_path_factory.mktemp("store")


@pytest.fixture(scope="session")
def tiered(tmp_path_factory, shared_store):
    """A broker with tiered storage. Only tests that neither stop nor configure it share it."""
    # Even on a slow machine, a Fetch waits for its download.
    patient = {"remote.fetch.max.wait.ms": "30000", "offsets.topic.num.partitions": "1"}
    shared = Broker(tmp_path_factory.mktemp("tiered"), tiering.properties(shared_store) | UNVERIFIED | patient).start()
    yield shared
    alive = shared.alive()
    shared.kill()
    assert alive and "panicked at" not in shared.log, shared.complaints()
