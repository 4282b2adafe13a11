"""Transactions in clusters of Ottla and Kafka.
Each of them coordinates transactions that write to partitions of the other."""

import pytest

from harness.nodes.mixed import PAIRS, RELEASE, named, rearrange, start_joined, version
from harness.topics import make_topic

pytestmark = [pytest.mark.long, pytest.mark.heavy]


@pytest.mark.parametrize("quorum, joiner", PAIRS, ids=named)
def test_each_kind_coordinates_transactions(new_cluster, java, quorum, joiner):
    overrides = {"transaction.state.log.num.partitions": "1", "offsets.topic.num.partitions": "1"}
    cluster = new_cluster("1", kind=quorum[0], version=version(quorum), release=RELEASE, overrides=overrides)
    cluster.add(2, "broker", joiner[0], version(joiner))
    start_joined(cluster)
    for leader in (1, 2):
        topic = f"led-{leader}"
        for name in (topic, f"{topic}-in", f"{topic}-in-out"):
            make_topic(cluster, name, 4, copies=2)
        if leader == 2:
            rearrange(cluster, "__transaction_state", {0: [2, 1]})
            rearrange(cluster, "__consumer_offsets", {0: [1, 2]})
        java.run("Transactions", "outcomes", cluster.bootstrap, topic, f"{topic}-outcomes").ok()
        java.run("Transactions", "pipeline", cluster.bootstrap, f"{topic}-in", f"{topic}-pipeline").ok()
