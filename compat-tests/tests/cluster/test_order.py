"""A request directly after a change sees the change on every node, also on nodes that forwarded it."""

import itertools
import time
from collections.abc import Callable

import pytest

from harness.nodes.view import partitions_by
from harness.waiting import until
from harness.wire import pipelined
from harness.wire.connection import Connection
from harness.wire.pipelined import QUESTIONS, creation_seen, deletion_seen, growth_seen, setting_seen

pytestmark = pytest.mark.only("ottla", reason="Kafka responds before the broker that forwarded the change has it")

REPEATS = 10
#: The time in seconds that a node waits for a forwarded change. Then it responds without the change (ADR 0017).
LAG = 1


def without_lag(sees: Callable[[], bool]) -> bool:
    """True if a node sees a new change. A miss is repeated if the try took longer than the lag, but only twice."""
    for _ in range(3):
        began, seen = time.monotonic(), sees()
        if seen or time.monotonic() - began < LAG:
            return seen
    return False


def check(cluster, unique) -> None:
    """Sends every query after every kind of change to each broker."""
    for node in cluster.brokers:
        with Connection(node) as connection:
            for change in (creation_seen, growth_seen, deletion_seen):
                for question in QUESTIONS:
                    if (change, question) == (growth_seen, pipelined.describe_configs):
                        continue
                    seen = [
                        without_lag(lambda: change(connection, unique("order"), node.number, question))
                        for _ in range(REPEATS)
                    ]
                    assert all(seen), f"{change.__name__} by {question.__name__} on {node}: {seen}"
            topic = unique("order")
            assert pipelined.ask(connection, pipelined.create(topic, node.number)) == [0]
            until("the topic", lambda: partitions_by(node, topic))
            values = map(str, itertools.count(60_000))
            seen = [without_lag(lambda: setting_seen(connection, topic, next(values))) for _ in range(REPEATS)]
            assert all(seen), f"settings on {node}: {seen}"


def test_nodes_see_changes_that_they_forwarded(three, unique):
    check(three, unique)


def test_separate_brokers_see_changes_that_they_forwarded(new_cluster, unique):
    check(new_cluster("1+2").start(), unique)
