"""Metrics of deliveries to share groups (KIP-932)."""

import time

import pytest

from harness import settings
from harness.checks.metrics import Monitored, sample
from harness.checks.queue import DEAD_LETTER_TOPIC, dead_letters_to
from harness.clients.rdkafka import create_topic
from harness.nodes.broker import Broker
from harness.waiting import until
from harness.wire.groups import Client
from harness.wire.share import REJECT, RELEASE, ShareGroup, ack, delivered

PREFIX = "kafka_server_sharegroupmetrics"
DAY = 24 * 3600


@pytest.fixture(scope="module")
def monitored(tmp_path_factory, java):
    broker = Broker(tmp_path_factory.mktemp("share-metrics"), {"offsets.topic.num.partitions": "1"})
    try:
        yield Monitored(broker, java)
    finally:
        broker.kill()


def total(samples: dict, metric: str) -> float:
    """Returns the sum of a metric over all labels."""
    return sum(value for (name, _), value in samples.items() if name == metric)


def test_counts_outcomes_and_sessions_as_kafka(monitored):
    letters = create_topic(monitored.broker.bootstrap, "dlq.counted", 1, DEAD_LETTER_TOPIC)
    group = ShareGroup(Client(monitored.broker), "counted", dead_letters_to(letters))
    topic = group.client.create("counted", 1)
    group.write(topic, 10)
    before = monitored.samples()
    with group.consumer(topic) as session:
        assert session.take(10) == delivered(0, 9)
        assert session.acknowledge(ack(0, 0, RELEASE), ack(1, 1), ack(2, 2), ack(3, 3, REJECT)) == 0
        written = f"{PREFIX}_deadletterqueuerecordcount_count"
        until("the dead letter", lambda: total(monitored.samples(), written) == total(before, written) + 1)
        found = monitored.samples()
    keys = {
        kind: sample(f"{PREFIX}_recordacknowledgements_total", ackType=kind)
        for kind in ("Accept", "Release", "Reject", "Renew")
    }
    grown = {kind: found[key] - before[key] for kind, key in keys.items()}
    assert grown == {"Accept": 2, "Release": 1, "Reject": 1, "Renew": 0}
    assert found[sample("kafka_server_sharesessioncache_sharesessionscount")] == 1
    assert found[sample("kafka_server_sharesessioncache_sharepartitionscount")] == 1
    labels = {"group": group.name, "topic": topic, "partition": 0}
    assert found[sample("kafka_server_sharepartitionmetrics_inflightmessagecount", **labels)] == 10


@pytest.mark.only("ottla", reason="Kafka has no such metrics, and archives a record without its dead letter")
def test_shows_backlog_until_dead_letter_is_written(monitored):
    group = ShareGroup(Client(monitored.broker), "stuck", dead_letters_to("dlq.late"))
    topic = group.client.create("stuck", 1)
    group.write(topic, 3, timestamp=int((time.time() - DAY) * 1000))

    def backlog() -> list[float]:
        found = monitored.samples()
        names = ("lag", "open_records", "waiting_dead_letters", "oldest_open_record_age_seconds")
        *counts, age = (found[sample(f"ottla_share_{name}", group=group.name, topic=topic)] for name in names)
        return [*counts, round(age / DAY)]

    with group.consumer(topic) as session:
        assert session.take(3) == delivered(0, 2)
        group.write(topic, 4)
        assert session.acknowledge(ack(0, 0, REJECT), ack(1, 1)) == 0
        failed = f"{PREFIX}_deadletterqueuefailedproducerequests_total"
        until("a failed dead letter", lambda: total(monitored.samples(), failed) > 0)
        assert backlog() == [6, 2, 1, 1]
        assert "ottla_share_lag" not in monitored.get("/metrics?detail=broker")[1]
        assert session.acknowledge(ack(2, 2)) == 0
        create_topic(monitored.broker.bootstrap, "dlq.late", 1, DEAD_LETTER_TOPIC)
        until("only the new records", lambda: backlog() == [4, 0, 0, 0])


@pytest.mark.long
@pytest.mark.only("ottla", reason="Kafka has no such metrics")
def test_follows_state_when_it_is_reset_or_deleted(monitored):
    """The leader compares its in-memory share state with the stored state once a minute."""
    client = Client(monitored.broker)
    topic = client.create("dropped", 1)
    groups = kept, reset, cleared, deleted = [ShareGroup(client, name) for name in ("kept", "reset", "cleared", "gone")]
    kept.write(topic, 3)
    for group in groups:
        with group.consumer(topic) as session:
            session.take(3)
            assert session.close(ack(0, 0)) == 0
            session.member.leave()

    def reported() -> list[ShareGroup]:
        labels = {label for _, labels in monitored.samples() for label in labels}
        return [group for group in groups if ("group", group.name) in labels]

    assert reported() == groups
    assert (reset.alter_offsets(topic, {0: 2}), cleared.delete_offsets(topic), deleted.delete()) == (0, 0, 0)
    until("the end of the metrics", lambda: reported() == [kept, reset], 60 + settings.PATIENCE)
    lag = lambda group: monitored.samples().get(sample("ottla_share_lag", group=group.name, topic=topic))
    until("the lag after the reset", lambda: (lag(kept), lag(reset)) == (2, 1))
