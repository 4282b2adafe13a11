"""Fixtures for the tests of tiered storage. `harness/tiering.py` has the functions."""

import shutil

import pytest

from harness import tiering
from harness.nodes.broker import Broker
from harness.nodes.cluster import Cluster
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
    # A Fetch waits for its download also on a slow machine.
    patient = {"remote.fetch.max.wait.ms": "30000", "offsets.topic.num.partitions": "1"}
    shared = Broker(tmp_path_factory.mktemp("tiered"), tiering.properties(shared_store) | UNVERIFIED | patient).start()
    yield shared
    alive = shared.alive()
    shared.kill()
    assert alive and "panicked at" not in shared.log, shared.complaints()


@pytest.fixture
def new_cluster(tmp_path):
    """Creates clusters without starting them: `new_cluster("3", overrides=tiering.properties(store, 3)).start()`."""
    mine: list[Cluster] = []

    def make(layout: str = "3", **options) -> Cluster:
        mine.append(Cluster(tmp_path / f"cluster{len(mine) + 1}", layout, **options))
        return mine[-1]

    yield make
    nodes = [node for made in mine for node in made.nodes.values()]
    for made in mine:
        made.close()
    for node in nodes:
        shutil.rmtree(node.data, ignore_errors=True)
    panicked = [str(node.log_file) for node in nodes if "panicked at" in node.log]
    assert not panicked, f"panics: {panicked}"
