"""Fixtures for the cluster tests."""

import json
import shutil

import pytest

from harness.nodes.cluster import Cluster
from harness.nodes.secure_cluster import SecureCluster


def pytest_collection_modifyitems(items):
    """Gives cluster tests a longer timeout."""
    for item in items:
        if "/tests/cluster/" in str(item.path) and item.get_closest_marker("timeout") is None:
            item.add_marker(pytest.mark.timeout(600))


@pytest.fixture
def new_cluster(tmp_path):
    """Creates clusters without starting them: `new_cluster("3", namespaces=True).start()`. With `secure`, all
    listeners have TLS and SASL."""
    mine: list[Cluster] = []

    def make(layout: str = "3", secure: bool = False, **options) -> Cluster:
        made = (SecureCluster if secure else Cluster)(tmp_path / f"cluster{len(mine) + 1}", layout, **options)
        mine.append(made)
        return made

    yield make
    logs = {}
    for made in mine:
        made.close()
        logs |= {str(node.log_file): node.log for node in made.nodes.values() if node.target == "ottla"}
        for node in made.nodes.values():
            shutil.rmtree(node.data, ignore_errors=True)
    panicked = [name for name, log in logs.items() if "panicked at" in log]
    assert not panicked, f"panics: {panicked}"


@pytest.fixture(scope="session")
def three(tmp_path_factory):
    """Three combined nodes with a dynamic quorum. Only tests that break nothing share them."""
    shared = Cluster(
        tmp_path_factory.mktemp("three"), "3", quorum="dynamic", overrides={"auto.leader.rebalance.enable": "false"}
    )
    try:
        shared.start()
        yield shared
        ended = [node.number for node in shared.nodes.values() if not node.alive()]
        panicked = [node.number for node in shared.nodes.values() if "panicked at" in node.log]
        assert not ended and not panicked, f"ended: {ended}, panicked: {panicked}, see {shared.directory}"
    finally:
        shared.close()


@pytest.fixture
def plan_file(tmp_path):
    """Writes a reassignment file for Kafka's tool and replaces the previous one: `plan_file({("topic", 0): [1,
    2]})`."""

    def write(plan: dict[tuple[str, int], list[int]]) -> str:
        partitions = [{"topic": t, "partition": p, "replicas": r} for (t, p), r in plan.items()]
        file = tmp_path / "t.json"
        file.write_text(json.dumps({"version": 1, "partitions": partitions}))
        return str(file)

    return write
