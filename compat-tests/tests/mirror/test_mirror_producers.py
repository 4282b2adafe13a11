"""Producer ids and transactions around a cutover and a failback."""

import os
from contextlib import closing
from types import SimpleNamespace

import pytest

from harness import mirroring, tiering
from harness.disks import consent
from harness.mirroring import ERROR, NEEDS_ATTENTION, POLICY_VIOLATION, Mirror, filled, log_of, until_copied, write
from harness.waiting import until
from harness.wire import markers, requests, transactional
from harness.wire.connection import Connection
from harness.wire.relay import Relay

pytestmark = pytest.mark.only("ottla", reason="no release of Kafka has mirrors")

#: The first batch of a producer whose id Kafka could have issued.
OLD = {"producer_id": 7, "epoch": 0, "sequence": 0}
BROKER = 4


def lose_last_batch(broker) -> None:
    """Restarts the broker without its last batch, and accepts the loss."""
    size = len(log_of(broker, "orders")[-1].data)
    assert broker.terminate() == 0
    [segment] = broker.segments("orders")
    os.truncate(segment, segment.stat().st_size - size)
    consent.elect_uncleanly(broker.start(), "orders")
    tiering.until_served(broker, "orders")


def test_refuses_to_create_a_mirror_when_an_old_producer_writes_here(pair):
    source, destination = pair()
    assert write(source, filled(source, "orders", 0), **OLD | {"producer_id": 8}) == (0, 0)
    first = Mirror(source, destination).create()
    first.run("--stop", "--drain")
    # The mirrored producer is not one of this cluster.
    Mirror(source, destination, "second").create({"topics.include": "other"})

    assert write(destination, "orders", **OLD) == (0, 1)
    third = Mirror(source, destination, "third")
    refusal = third.configure("--create", {"topics.include": "other"}, code=ERROR)
    assert "orders-0 knows the producer 7, which expires in " in refusal and "producer.id.expiration.ms" in refusal
    first.configure("--alter")
    with Connection(destination) as connection:
        connection.ask(*requests.alter_configs(BROKER, "", {"producer.id.expiration.ms": "1"}))
    file = str(destination.directory / "mirror-third.properties")
    until("the mirror", lambda: third.attempt("--create", "--mirror-config", file).returncode == 0)


def test_stores_a_batch_once_when_an_old_producer_retries_across_a_failback(pair):
    main, standby = pair()
    assert write(main, filled(main, "orders", 0), **OLD) == (0, 0)
    Mirror(main, standby).create().run("--stop", "--drain")
    assert log_of(standby, "orders") == log_of(main, "orders")
    tiering.fill(standby, "orders", 5)
    back = Mirror(standby, main, "back").create()
    back.run("--start", "--topics", "orders")
    back.run("--stop", "--drain")
    assert write(main, "orders", **OLD) == (0, 0)
    assert log_of(main, "orders") == log_of(standby, "orders")


@pytest.mark.long
def test_stores_a_batch_once_when_an_unclean_election_finds_no_records(pair):
    source, destination = pair()
    filled(source, "orders")
    # The producer has started before the mirror.
    header = OLD | {"producer_id": mirroring.producer_id(destination)}
    Mirror(source, destination).create().run("--stop", "--drain")
    _, offset = write(destination, "orders", **header)
    tiering.delete_records(destination, "orders", offset + 1)
    assert write(destination, "orders") == (0, offset + 1)
    lose_last_batch(destination)
    assert write(destination, "orders", **header) == (0, offset)


@pytest.mark.long
def test_aborts_again_when_an_election_loses_the_marker(pair):
    source, destination = pair()
    tiering.History(source, filled(source, "orders", 0)).write(7)
    mirror = Mirror(source, destination).create()
    until_copied(source, destination, "orders")
    mirror.run("--stop")
    mirror.run("--delete")
    lose_last_batch(destination)
    assert destination.log.count("aborted the transaction of producer 7 in orders-0, from offset 0 on") == 2

    # The next leader must not take an open transaction of this cluster for one of the source's.
    local = tiering.History(destination, "orders")
    assert local.write(8) == 6
    destination.kill()
    tiering.until_served(destination.start(), "orders")
    local.end(8, commit=True)
    assert [at for at, _ in tiering.consume(destination, "orders")] == list(range(6, 11))


def test_keeps_the_commit_when_a_transaction_begins_during_start(pair):
    source, destination = pair()
    filled(source, "orders")
    mirror = Mirror(source, destination).create()
    mirror.run("--stop", "--drain")
    producer = transactional.Client(destination, "late")
    errors = []

    def begin_before_the_start(request: bytes) -> None:
        if b'"Start' in request and not errors:
            errors.extend([producer.add("orders"), producer.produce("orders", b"late")])

    with closing(Relay().to(destination)) as relay:
        relay.inspect = begin_before_the_start
        tool = Mirror(source, SimpleNamespace(bootstrap=f"127.0.0.1:{relay.port}"))
        assert "the logs differ" in tool.run("--start", "--topics", "orders", code=NEEDS_ATTENTION)
    source.kill()
    assert [*errors, producer.end(True)] == [0, 0, 0]

    # The transactional id is not stuck, not even after a transaction that the mirror topic has refused.
    assert (producer.add("orders"), producer.produce("orders", b"refused")) == (0, POLICY_VIOLATION)
    assert (producer.end(False), producer.add(filled(destination, "other", 0))) == (0, 0)
    assert "aborted the transaction" not in mirror.run("--stop")
    assert tiering.consume(destination, "orders")[10:] == [(10, b"late")]
    assert write(destination, "orders") == (0, 12)


def test_drops_a_marker_when_the_open_transaction_is_the_sources(pair):
    source, destination = pair()
    history = tiering.History(source, filled(source, "orders", 0))
    history.write(7)
    Mirror(source, destination).create()
    until_copied(source, destination, "orders")
    with Connection(destination) as connection:
        [result] = connection.ask(*markers.marker("orders", 7, commit=False))["Markers"]
    assert requests.only_partition(result, "orders")["ErrorCode"] == 0
    history.end(7, commit=True)
    until_copied(source, destination, "orders")


def test_expires_a_mirrored_producer_when_its_last_batch_is_old(pair):
    """Otherwise a long history of producers would fill the memory for a day, and new producers would be refused."""
    source, destination = pair(destination={"producer.id.expiration.check.interval.ms": "100"})
    long_ago = tiering.minutes_ago(3 * 24 * 60)
    assert write(source, filled(source, "orders", 0, {"retention.ms": "-1"}), **OLD, timestamp=long_ago) == (0, 0)
    assert write(source, "orders", **OLD | {"producer_id": 8}) == (0, 1)
    Mirror(source, destination).create()
    until_copied(source, destination, "orders")

    def known() -> list[int]:
        with Connection(destination) as connection:
            found = connection.ask("DescribeProducers", 0, {"Topics": [{"Name": "orders", "PartitionIndexes": [0]}]})
        return [producer["ProducerId"] for producer in found["Topics"][0]["Partitions"][0]["ActiveProducers"]]

    until("the expiry", lambda: known() == [8])
