"""A request directly after a change sees the change on every node, also on nodes that forwarded it."""

import itertools

import pytest

from harness.checks.lag import Lag
from harness.nodes.view import partitions_by
from harness.waiting import until
from harness.wire import pipelined
from harness.wire.connection import Connection
from harness.wire.pipelined import QUESTIONS, creation_seen, deletion_seen, growth_seen, setting_seen

pytestmark = [
    pytest.mark.heavy,
    pytest.mark.only("ottla", reason="Kafka responds before the broker that forwarded the change has it"),
]

REPEATS = 10


def check(cluster, unique) -> None:
    """Sends every query after every kind of change to each broker."""
    lag = Lag(cluster)
    for node in cluster.start().brokers:
        with Connection(node) as connection:
            for change, question in itertools.product((creation_seen, growth_seen, deletion_seen), QUESTIONS):
                if (change, question) == (growth_seen, pipelined.describe_configs):
                    continue
                what = f"{change.__name__} by {question.__name__}"
                for _ in range(REPEATS):
                    lag.check(node, what, lambda: change(connection, unique("order"), node.number, question))
            topic = unique("order")
            assert pipelined.ask(connection, pipelined.create(topic, node.number)) == [0]
            until("the topic", lambda: partitions_by(node, topic))
            values = map(str, itertools.count(60_000))
            for _ in range(REPEATS):
                lag.check(node, "setting_seen", lambda: setting_seen(connection, topic, next(values)))


def test_nodes_see_changes_that_they_forwarded(new_cluster, unique):
    check(new_cluster("3", quorum="dynamic"), unique)


@pytest.mark.long
def test_separate_brokers_see_changes_that_they_forwarded(new_cluster, unique):
    check(new_cluster("1+2"), unique)
