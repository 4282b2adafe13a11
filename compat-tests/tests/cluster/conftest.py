"""Fixtures for the cluster tests."""

import json

import pytest

from harness.checks.commands import BuiltIn
from harness.nodes.cluster import Cluster


def pytest_collection_modifyitems(items):
    """Gives cluster tests a longer timeout."""
    for item in items:
        if "/tests/cluster/" in str(item.path) and item.get_closest_marker("timeout") is None:
            item.add_marker(pytest.mark.timeout(600))


@pytest.fixture(scope="module")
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


@pytest.fixture(params=["java", "ottla"])
def reassigning(request, tools):
    """Kafka's tools, once with Kafka's kafka-reassign-partitions and once with Ottla's."""
    return tools if request.param == "java" else BuiltIn("kafka-reassign-partitions", tools)
