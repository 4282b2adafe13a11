"""A classic group whose coordinator is killed."""

import pytest

from harness.clients import rdkafka
from harness.nodes import view
from harness.topics import make_topic
from harness.waiting import until


@pytest.mark.timeout(400)
def test_group_keeps_offsets_when_its_coordinator_dies(new_cluster):
    """Kills the coordinator of a group. The next one has the group's offsets, and a new member continues from them."""
    cluster = new_cluster("3").start()
    make_topic(cluster, "kept", 1)
    rdkafka.produce(cluster.bootstrap, "kept", [{"value": str(i)} for i in range(20)])
    rdkafka.commit(cluster.bootstrap, "survivors", rdkafka.TopicPartition("kept", 0, 7))
    before = view.coordinator(cluster, "survivors")
    cluster.nodes[before].kill()
    until("another coordinator", lambda: view.coordinator(cluster, "survivors") not in (None, before))

    def committed():
        client = rdkafka.consumer(cluster.bootstrap, "survivors")
        try:
            return [place.offset for place in client.committed([rdkafka.TopicPartition("kept", 0)], timeout=5)]
        except rdkafka.KafkaException:
            return None
        finally:
            client.close()

    assert until("the offsets", committed) == [7]
