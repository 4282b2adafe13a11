"""kafkajs, the most common client for Node.js, with the scenarios of node/kafkajs.js."""

import pytest

from harness.clients.auth import Kafkajs


def run(scenario: str, broker, topic: str, group: str) -> None:
    Kafkajs(broker.bootstrap).run(scenario, topic, group).ok()


@pytest.mark.parametrize("scenario, partitions", [("data", 1), ("idempotent", 1), ("transactions", 1), ("group", 4)])
def test_clients(broker, topic, unique, scenario, partitions):
    run(scenario, broker, topic(partitions=partitions), unique("group"))


def test_admin(broker, unique):
    run("admin", broker, unique("topic"), unique("group"))
