"""librdkafka, Java and franz-go share a consumer group (KIP-848) while its coordinator is killed."""

import pytest

from harness.checks.group import PARTITIONS, Group
from harness.clients.member import CLIENTS
from harness.nodes import view
from harness.topics import make_topic
from harness.waiting import until


@pytest.mark.long
@pytest.mark.heavy
def test_keeps_members_when_coordinator_is_killed(new_cluster, new_member):
    cluster = new_cluster("3", overrides={"offsets.topic.num.partitions": "3"}).start()
    make_topic(cluster, "t", PARTITIONS)
    group = Group(new_member, cluster.bootstrap, "t")

    def coordinator():
        running = lambda: (node := cluster.nodes.get(view.coordinator(cluster, "t"))) and node.alive() and node
        return until("a running coordinator", running)

    first, *_ = [group.join(client) for client in reversed(CLIENTS)]
    owners = group.owners(coordinator())
    group.reads_and_commits()
    coordinator().kill()
    assert group.owners(coordinator()) == owners
    group.leave(first)
    group.until_stable(coordinator())
    group.reads_and_commits()
