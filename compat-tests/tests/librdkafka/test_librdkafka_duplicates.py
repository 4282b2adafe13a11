"""librdkafka writes some records twice because of its own rules.
The history checker therefore accepts such duplicates."""

import pytest
from confluent_kafka import Producer

from harness import settings
from harness.checks.replicas import partition_bytes, stored
from harness.clients import rdkafka, writes
from harness.waiting import until
from harness.wire.raw import build_batch
from harness.wire.relay import HIDE, OUT_OF_ORDER_SEQUENCE_NUMBER, PASS, REFUSE


def test_librdkafka_writes_a_batch_twice_after_a_gap(relayed):
    """Reproduces a duplicate in four steps.

    1. A leader writes a batch and resigns before the acknowledgement, with NOT_LEADER_OR_FOLLOWER.
    2. The next leader does not know yet that it leads. It refuses that batch and the next one.
    3. Then it knows, and refuses the third batch, which does not follow its log. Both leaders are right. If the
       client sent all batches again in the same epoch, the first one would be recognized as a duplicate.
    4. But librdkafka treats the third response as a lost sequence number. It starts a new epoch, which begins with
       the first batch."""
    broker, relay = relayed
    bootstrap = f"127.0.0.1:{relay.port}"
    topic = rdkafka.create_topic(bootstrap, "gap")
    client, reports = (
        rdkafka.producer(bootstrap, linger_ms=0, topic_metadata_refresh_interval_ms=-1),
        rdkafka.Deliveries(),
    )

    def produce(value: str) -> None:
        client.produce(topic, value, partition=0, on_delivery=reports)
        client.poll(0)

    produce("0 0")
    client.flush()
    relay.hold((HIDE,), (REFUSE, REFUSE, PASS))
    produce("0 1")
    relay.until_held(2)
    produce("0 2")
    relay.until_held(3)
    produce("0 3")
    assert len(reports.wait(client)) == 4
    assert (PASS, OUT_OF_ORDER_SEQUENCE_NUMBER) in relay.answers, relay.answers
    batches = stored(partition_bytes(broker.data, topic, 0))
    epoch = batches[0].origin.producer_epoch
    seen = [(number, batch.origin.producer_epoch - epoch) for batch in batches for _, _, number in batch.records]
    assert seen == [(0, 0), (1, 0), (1, 1), (2, 1), (3, 1)], [str(batch.origin) for batch in batches]
    assert batches[2].origin.sequence == 0 and batches[1].origin.timestamp == batches[2].origin.timestamp


@pytest.mark.long
def test_repeats_at_most_64_requests_after_an_election(new_cluster):
    """The default producer is not idempotent, so it resends each request that the old leader stored but did not respond
    to. Ottla stores up to 64 such requests, and Kafka one."""
    cluster = new_cluster("1+3").start()
    leader, successor, slow = cluster.brokers
    writes.create(cluster, "t", [[node.number for node in cluster.brokers]])
    client, reports = Producer({"bootstrap.servers": leader.bootstrap, "batch.num.messages": 1}), rdkafka.Deliveries()
    sent = [b"%03d" % number for number in range(200)]
    client.produce("t", sent[0], on_delivery=reports)
    reports.wait(client)
    slow.pause()
    for value in sent[1:]:
        client.produce("t", value, on_delivery=reports)
    in_flight = 64 if settings.TARGET == "ottla" else 1
    size = (1 + in_flight) * len(build_batch(sent[:1]))
    until("copies of the unanswered requests", lambda: successor.segments("t")[0].stat().st_size >= size)
    leader.kill()
    slow.resume()
    reports.wait(client)
    values = [message.value() for message in rdkafka.read_all(successor.bootstrap, "t")]
    assert set(values) == set(sent) and len(values) - len(sent) <= 64
