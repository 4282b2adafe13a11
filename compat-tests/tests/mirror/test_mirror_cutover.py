"""Planned and emergency cutovers."""

import math
import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from types import SimpleNamespace

import pytest

from harness import settings, tiering
from harness.checks import metrics
from harness.clients import rdkafka
from harness.disks import consent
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
from harness.wire import markers, requests
from harness.wire.connection import Connection
from harness.wire.groups import Client
from harness.wire.relay import Relay

pytestmark = pytest.mark.only("ottla", reason="no release of Kafka has mirrors")
MARKER_BYTES = 78
NOT_ENOUGH_REPLICAS = 19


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


@pytest.mark.parametrize("is_cancelled", [False, True], ids=["started", "cancelled"])
def test_keeps_the_commit_when_start_finds_a_transaction(pair, is_cancelled):
    source, destination = pair()
    filled(source, "orders")
    mirror = Mirror(source, destination).create()
    until_copied(source, destination, "orders")
    mirror.run("--stop")
    client, reports = rdkafka.producer(destination.bootstrap, transactional_id="late"), rdkafka.Deliveries()
    rdkafka.repeated(lambda: client.init_transactions(settings.PATIENCE))
    client.begin_transaction()
    client.produce("orders", b"late", on_delivery=reports)
    reports.wait(client)

    with ThreadPoolExecutor() as threads:
        started = threads.submit(mirror.attempt, "--start", "--topics", "orders")
        assert "a transaction of this cluster is open" in mirror.until_partition("orders", state="WAITING")["reason"]
        assert write(destination, "orders")[0] == POLICY_VIOLATION
        if is_cancelled:
            mirror.run("--stop")
        rdkafka.repeated(lambda: client.commit_transaction(settings.PATIENCE))
        assert started.result().returncode != ERROR
    if not is_cancelled:
        assert "lacks the 2 records from offset 10 on" in mirror.until_failed("orders")
        mirror.run("--stop")
    rdkafka.until_stable(destination.bootstrap, "orders", 1)
    assert tiering.consume(destination, "orders")[10:] == [(10, b"late")]
    assert write(destination, "orders") == (0, 12)


def test_defers_a_needless_marker_when_the_topic_is_starting(pair):
    """The coordinator must keep the marker, because the next leader may have a batch of its transaction."""
    source, destination = pair()
    filled(source, "orders")
    mirror = Mirror(source, destination).create()
    copy = until_copied(source, destination, "orders")
    mirror.run("--stop")
    history = tiering.History(destination, "orders")
    history.write(7)

    def abort(producer: int) -> int:
        with Connection(destination) as connection:
            [result] = connection.ask(*markers.marker("orders", producer, False))["Markers"]
        return requests.only_partition(result, "orders")["ErrorCode"]

    with ThreadPoolExecutor() as threads:
        threads.submit(mirror.attempt, "--start", "--topics", "orders")
        mirror.until_partition("orders", state="WAITING")
        # Without its source, the topic cannot become a mirror topic.
        source.kill()
        assert [abort(7), abort(8)] == [0, NOT_ENOUGH_REPLICAS]
        source.start()
        until("the end of the start", lambda: abort(8) == 0)
    assert [batch.producer_id for batch in log_of(destination, "orders")[len(copy) :]] == [7, 7]


def test_follows_the_same_source_when_a_cutover_is_undone(pair):
    source, destination = pair()
    filled(source, "orders")
    mirror = Mirror(source, destination).create()
    until_copied(source, destination, "orders")
    mirror.run("--stop")
    tiering.fill(destination, "orders", 3, size=50)
    tiering.fill(source, "orders", 10)
    assert "lacks the 3 records from offset 10 on" in mirror.run("--start", "--topics", "orders", code=NEEDS_ATTENTION)
    mirror.run("--recover", "--truncate")
    until_copied(source, destination, "orders")


def test_aborts_and_names_the_loss_when_the_source_is_dead(pair):
    source, destination = pair()
    history = tiering.History(source, filled(source, "orders"))
    history.write(7)
    commit(source, "readers", "orders", 10)
    mirror = Mirror(source, destination).create()
    copy = until_copied(source, destination, "orders")
    until_committed(destination, "readers", "orders", 10)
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
    assert 10 <= committed(destination, "readers", "orders")[0] <= 16


@pytest.mark.parametrize("is_killed", [False, True], ids=["running", "killed"])
def test_drops_no_record_when_both_clusters_issued_an_id(pair, is_killed):
    source, destination = pair()
    filled(source, "orders", 0)
    early = [producer_id(destination) for _ in range(2)]
    copied = [producer_id(source) for _ in range(4)]
    assert early == copied[:2]
    # A local batch would look like a duplicate of the first producer's, and the second producer would fence it.
    for producer, epoch in zip(copied, (0, 3, 0, 0)):
        assert write(source, "orders", b"old", producer_id=producer, epoch=epoch, sequence=0)[0] == 0
    Mirror(source, destination).create().run("--stop", "--drain")
    if is_killed:
        destination.kill()
        tiering.until_served(destination.start(), "orders")

    for producer in [*early, producer_id(destination), producer_id(destination)]:
        _, end = bounds(destination, "orders")
        for _ in ("write", "retry"):
            assert write(destination, "orders", producer_id=producer, epoch=0, sequence=0) == (0, end)
    assert [value for _, value in tiering.consume(destination, "orders")] == [b"old"] * 4 + [b"new"] * 4


@pytest.mark.parametrize("lost", [4, 3, pytest.param(1, marks=pytest.mark.long)])
def test_writes_the_markers_again_when_the_log_loses_them(pair, lost):
    source, destination = pair()
    header = {"producer_id": producer_id(destination), "epoch": 0, "sequence": 0}
    tiering.History(source, filled(source, "orders", 0)).write(7_000)
    assert write(source, "orders", b"old", **header) == (0, 5)
    mirror = Mirror(source, destination).create()
    copy = until_copied(source, destination, "orders")
    mirror.run("--stop")
    mirror.run("--delete")
    assert len(log_of(destination, "orders")) == len(copy) + 4
    assert destination.terminate() == 0
    [segment] = destination.segments("orders")
    os.truncate(segment, segment.stat().st_size - lost * MARKER_BYTES)

    # The second startup must find the markers, and must keep the producer's batch.
    for attempt in ("write", "retry"):
        destination.start()
        if attempt == "write":
            consent.elect_uncleanly(destination, "orders")
        tiering.until_served(destination, "orders")
        assert write(destination, "orders", **header) == (0, 10)
        assert [value for _, value in tiering.consume(destination, "orders")] == [b"old", b"new"]
        destination.kill()


@pytest.mark.long
@pytest.mark.parametrize("deleted", [0, 1])
def test_writes_the_markers_again_when_no_producer_was_left(pair, deleted):
    source, destination = pair()
    header = {"producer_id": producer_id(destination), "epoch": 0, "sequence": 0}
    assert write(source, filled(source, "orders", 0), b"old", **header) == (0, 0)
    Mirror(source, destination).create().run("--stop", "--drain")
    assert bounds(destination, "orders") == (0, 4)
    tiering.delete_records(destination, "orders", deleted)
    assert destination.terminate() == 0
    [segment] = destination.segments("orders")
    os.truncate(segment, segment.stat().st_size - 2 * MARKER_BYTES)

    for attempt in ("write", "retry"):
        destination.start()
        if attempt == "write":
            consent.elect_uncleanly(destination, "orders")
        tiering.until_served(destination, "orders")
        assert write(destination, "orders", **header) == (0, 4)
        destination.kill()


def test_drops_no_record_when_an_expired_producer_returns(pair):
    """At the cutover, the mirrored producer has expired. A startup that reads the whole log finds it again."""
    expiry = {"producer.id.expiration.ms": "1", "producer.id.expiration.check.interval.ms": "100"}
    source, destination = pair(destination=expiry)
    header = {"producer_id": producer_id(destination), "epoch": 0, "sequence": 0}
    assert write(source, filled(source, "orders", 0), b"old", **header) == (0, 0)
    mirror = Mirror(source, destination).create()
    until_copied(source, destination, "orders")
    with Connection(destination) as connection:
        ask = lambda: connection.ask("DescribeProducers", 0, {"Topics": [{"Name": "orders", "PartitionIndexes": [0]}]})
        until("the expiry", lambda: not ask()["Topics"][0]["Partitions"][0]["ActiveProducers"])
    mirror.run("--stop")
    destination.kill()
    destination.properties["producer.id.expiration.ms"] = "86400000"
    destination.write_config()
    tiering.until_served(destination.start(), "orders")
    assert write(destination, "orders", **header)[0] == 0
    assert [value for _, value in tiering.consume(destination, "orders")] == [b"old", b"new"]


def test_reports_records_when_a_producer_was_forgotten(pair):
    source, destination = pair()
    filled(source, "orders", 0)
    copied = producer_id(source)
    assert write(source, "orders", producer_id=copied, epoch=0, sequence=0) == (0, 0)
    mirror = Mirror(source, destination).create()
    mirror.run("--stop", "--drain")
    # This cluster never had a producer, so it needs no marker.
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
