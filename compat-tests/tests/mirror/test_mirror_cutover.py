"""Planned and emergency cutovers."""

import math
from contextlib import closing
from types import SimpleNamespace

import pytest

from harness import mirroring, tiering
from harness.checks import metrics
from harness.clients import rdkafka
from harness.mirroring import (
    ERROR,
    NEEDS_ATTENTION,
    POLICY_VIOLATION,
    Mirror,
    bounds,
    commit,
    committed,
    filled,
    log_of,
    producer_id,
    until_committed,
    until_copied,
    write,
)
from harness.waiting import until
from harness.wire.groups import Client
from harness.wire.relay import Relay

pytestmark = pytest.mark.only("ottla", reason="no release of Kafka has mirrors")


def gauge(broker, name: str) -> float:
    return metrics.of(broker)[metrics.sample(f"ottla_mirror_{name}", mirror="old", topic="orders")]


def read(broker, last: int) -> list[int]:
    """Reads as a member of a group up to an offset, commits, and returns the offsets."""
    client = rdkafka.consumer(broker.bootstrap, "readers")
    client.subscribe(["orders"])
    messages = rdkafka.read(client, lambda seen: seen.get(0) == last)
    client.commit(asynchronous=False)
    client.close()
    return [message.offset() for message in messages]


def test_loses_and_repeats_nothing_when_the_cutover_drains(pair):
    source, destination = pair()
    filled(source, "orders")
    # Only the cutover itself can discover the topic and the offsets that are added later.
    mirror = Mirror(source, destination).create(
        {f"refresh.{kind}.interval.ms": "3600000" for kind in ("topics", "offsets")}
    )
    before = read(source, 9)
    tiering.fill(source, "orders", 10)
    filled(source, "late")
    assert "Cut over 2 topics" in mirror.run("--stop", "--drain")
    for topic in ("orders", "late"):
        assert log_of(destination, topic) == log_of(source, topic)
    assert write(destination, "orders") == (0, 20)
    assert before + read(destination, 20) == list(range(21))


def test_gives_up_the_drain_when_a_transaction_stays_open(pair):
    source, destination = pair()
    history = tiering.History(source, filled(source, "orders", 0))
    history.write(7)
    mirror = Mirror(source, destination).create()
    mirror.until_partition("orders", offset=5, lag=0)
    assert "orders-0: a transaction is open" in mirror.run("--stop", "--drain", "--timeout", "2", code=ERROR)
    assert write(destination, "orders")[0] == POLICY_VIOLATION
    history.end(7, commit=True)
    until_copied(source, destination, "orders")


def test_aborts_and_names_the_loss_when_the_source_is_dead(pair):
    source, destination = pair()
    history = tiering.History(source, filled(source, "orders"))
    commit(source, "readers", "orders", 10)
    mirror = Mirror(source, destination).create()
    until_committed(destination, "readers", "orders", 10)
    history.write(7)
    copy = until_copied(source, destination, "orders")
    mirror.run("--pause")
    mirror.until_partition("orders", state="PAUSED")
    history.end(7, commit=True)
    commit(source, "readers", "orders", history.fill(5))
    mirror.until_partition("orders", source_offset=21)
    source.kill()

    output = mirror.run("--stop")
    assert "orders-0: only the source has the offsets 15 to 20." in output
    assert "orders-0: aborted the transaction of producer 7 from offset 10 on." in output
    assert log_of(destination, "orders")[:-1] == copy
    assert write(destination, "orders") == (0, 16)
    assert [at for at, _ in tiering.consume(destination, "orders")] == [*range(10), 16]
    assert committed(destination, "readers", "orders") == (10, "")


@pytest.mark.long
def test_cuts_over_the_others_when_a_partition_and_a_coordinator_are_offline(new_broker, new_cluster):
    source = new_broker(mirroring.properties()).start()
    overrides = {"offsets.topic.num.partitions": "2", "offsets.topic.replication.factor": "1"}
    cluster = new_cluster("1+2", overrides=overrides).start()
    history = tiering.History(source, filled(source, "orders", partitions=2))
    history.write(7)
    commit(source, "readers", "orders", 5)
    mirror = Mirror(source, cluster).create({"replication.factor": "1"})
    mirror.until_partition("orders", 0, offset=15)
    mirror.until_partition("orders", 1, offset=10)
    until("the offsets topic", lambda: all(list(node.data.glob("__consumer_offsets-*")) for node in cluster.brokers))
    [offline] = [node for node in cluster.brokers if bounds(node, "orders")]
    [online] = [node for node in cluster.brokers if bounds(node, "orders", 1)]
    assert offline is not online
    assert offline.terminate() == 0
    source.kill()

    assert "orders-0 cannot take writes" in Mirror(source, online).run("--stop", "--timeout", "2", code=NEEDS_ATTENTION)
    assert tiering.fill(online, "orders", 5, partition=1) == 15
    # The returning leader finishes its own cutover, although the mirror is gone.
    Mirror(source, online).run("--delete")
    offline.start()
    until("the first write", lambda: write(offline, "orders") == (0, 16))
    assert [at for at, _ in tiering.consume(offline, "orders")] == [*range(10), 16]


def test_reports_records_when_a_producer_was_forgotten(pair):
    source, destination = pair()
    filled(source, "orders", 0)
    copied = producer_id(source)
    assert write(source, "orders", producer_id=copied, epoch=0, sequence=0) == (0, 0)
    mirror = Mirror(source, destination).create()
    mirror.run("--stop", "--drain")
    assert write(destination, "orders", producer_id=producer_id(destination), epoch=0, sequence=0) == (0, 1)

    tiering.fill(source, "orders", 5)
    mirror.until_partition("orders", state="STOPPED", lag=5)
    assert "orders-0: the source has later records" in mirror.run("--describe", code=NEEDS_ATTENTION)
    assert gauge(destination, "left_behind_records") == 5
    until("the warning", lambda: "records that the cutover has left behind" in destination.log)
    assert bounds(destination, "orders") == (0, 2)


def test_reports_records_when_they_are_in_new_partitions(pair):
    source, destination = pair()
    filled(source, "orders")
    mirror = Mirror(source, destination).create({"topics.exclude": "__.*,excluded"})
    mirror.run("--stop", "--drain")
    for topic, count in (("excluded", 1), ("empty", 0), ("invoices", 1)):
        filled(source, topic, count)
    tiering.delete_records(source, filled(source, "emptied"), 10)
    Client(source).grow("orders", 2)
    tiering.fill(source, "orders", 5, partition=1)

    def reported() -> list[str]:
        return [error.split(": the source has records")[0] for error in mirror.describe()["errors"]]

    until("both reports", lambda: reported() == ["topic invoices", "topic orders"])
    assert metrics.of(destination)[metrics.sample("ottla_mirror_errors", mirror="old")] == 2
    assert "topic invoices: the source has records" in destination.log
    mirror.run("--start", "--topics", "orders")
    until_copied(source, destination, "orders", 1)
    assert reported() == []


def test_knows_no_lag_when_the_source_is_away(pair):
    source, destination = pair()
    filled(source, "orders")
    mirror = Mirror(source, destination).create()
    mirror.until_partition("orders", state="MIRRORING", offset=10, source_offset=10, lag=0, lag_ms=0)
    assert gauge(destination, "lag_records") == gauge(destination, "lag_seconds") == 0
    source.kill()
    mirror.until_partition("orders", state="WAITING", lag=None, lag_ms=None)
    assert math.isnan(gauge(destination, "lag_records")) and math.isnan(gauge(destination, "lag_seconds"))
    mirror.run("--describe", code=NEEDS_ATTENTION)
    source.start()
    mirror.until_partition("orders", state="MIRRORING", lag=0)
    source.kill()
    mirror.until_partition("orders", state="WAITING")
    mirror.run("--stop")
    assert mirror.until_partition("orders", state="STOPPED")["lag"] is None


def test_names_the_remedy_when_a_command_is_mistaken(pair):
    source, destination = pair()
    filled(source, "orders")
    mirror = Mirror(source, destination).create()
    assert "topics.include" in mirror.run("--create", "--mirror-config", "file", "--topics", "orders", code=ERROR)
    assert "'.*' matches all" in mirror.run("--stop", "--topics", "*", code=ERROR)
    mirror.run("--pause")
    mirror.until_partition("orders", state="PAUSED")
    assert "Use --resume" in mirror.run("--start", "--topics", "orders", code=ERROR)
    second = Mirror(source, destination, "second")
    assert "the mirror old copies it" in second.configure("--create", code=NEEDS_ATTENTION)


@pytest.mark.long
def test_names_the_topic_when_it_is_deleted_during_its_cutover(pair):
    source, destination = pair()
    for topic in ("orders", "invoices"):
        filled(source, topic)
    mirror = Mirror(source, destination).create()
    steps = []

    def delete_after_the_stop(request: bytes) -> None:
        if b'"Stop' in request:
            steps.append("stopped")
        elif steps == ["stopped"]:
            steps.append("deleted")
            mirror.until_partition("orders", state="STOPPED")
            Client(destination).drop("orders")

    with closing(Relay().to(destination)) as relay:
        relay.inspect = delete_after_the_stop
        tool = Mirror(source, SimpleNamespace(bootstrap=f"127.0.0.1:{relay.port}"))
        assert "orders was deleted here during its cutover" in tool.run("--stop", "--drain", code=ERROR)
    assert write(destination, "invoices") == (0, 10)
