"""DeleteRecords waits until all replicas on live brokers have deleted the records, and new leaders know the log
start."""

import pytest
from confluent_kafka import KafkaError, KafkaException, TopicPartition

from harness.clients.rdkafka import admin, consumer, produce, read_all, with_leaders
from harness.nodes.view import askable, partitions, partitions_by
from harness.topics import make_topic
from harness.waiting import until

TOPIC = "deleted-records"


def test_waits_for_a_follower_that_is_behind(new_cluster):
    # The paused follower must keep its session, because DeleteRecords does not wait for fenced brokers.
    cluster = new_cluster("1+3", overrides={"broker.session.timeout.ms": "30000"}).start()
    make_topic(cluster, TOPIC, 1, 3)
    produce(cluster.bootstrap, TOPIC, [{"value": str(number)} for number in range(10)])
    first = partitions(cluster, TOPIC)[0]
    leader, behind = first.leader, next(node for node in first.replicas if node != first.leader)
    client = with_leaders(admin(cluster.nodes[leader].bootstrap))

    def delete(before: int, seconds: float = 60) -> int:
        place = TopicPartition(TOPIC, 0, before)
        deleted = client.delete_records([place], operation_timeout=seconds, request_timeout=60)
        return deleted[place].result(60).low_watermark

    assert delete(3) == 3
    cluster.nodes[behind].pause()
    with pytest.raises(KafkaException) as refused:
        delete(5, seconds=1)
    assert refused.value.args[0].code() == KafkaError.REQUEST_TIMED_OUT
    cluster.nodes[behind].resume()
    assert delete(7) == 7

    # The follower knows the new log start offset, and keeps it when it becomes the leader.
    cluster.nodes[leader].kill()
    leaders = lambda: {partitions_by(node, TOPIC)[0].leader for node in askable(cluster)}
    until("a new leader on all brokers", lambda: not leaders() & {-1, leader})
    reader = consumer(cluster.bootstrap)
    until("the log start", lambda: reader.get_watermark_offsets(TopicPartition(TOPIC, 0), timeout=60) == (7, 10))
    reader.close()
    assert [message.offset() for message in read_all(cluster.bootstrap, TOPIC)] == [7, 8, 9]
