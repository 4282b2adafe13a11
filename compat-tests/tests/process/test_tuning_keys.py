"""Tuning settings of a broker take effect."""

import selectors
import socket
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from harness import settings
from harness.nodes.broker import Broker
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.encoding import Reader, Writer, frame  # noqa: TID251
from harness.wire.raw import batches
from harness.wire.schema import messages

NOT_LEADER, ZSTD = 6, 4
#: The APIs of the mock controller, by key: name and version.
APIS = {1: ("Fetch", 17), 18: ("ApiVersions", 4), 59: ("FetchSnapshot", 1), 62: ("BrokerRegistration", 4)}
PLAYED = pytest.mark.only("ottla", reason="the mock controller knows only the requests of Ottla's brokers")


def follower(new_broker, properties: dict[str, str]) -> Broker:
    """Returns a broker without the controller role."""
    broker = new_broker({"process.roles": "broker", "node.id": "2"} | properties)
    broker.properties["listeners"] = f"PLAINTEXT://{broker.bootstrap}"
    broker.write_config()
    return broker


def frames(listener: socket.socket) -> Iterator[tuple[socket.socket, Reader]]:
    """Yields the requests of all connections, because a broker also connects to compare clocks."""
    with selectors.DefaultSelector() as selector, ExitStack() as stack:
        selector.register(listener, selectors.EVENT_READ)
        while ready := [key.fileobj for key, _ in selector.select(settings.PATIENCE)]:
            for one in ready:
                if one is listener:
                    selector.register(stack.enter_context(listener.accept()[0]), selectors.EVENT_READ)
                elif size := int.from_bytes(one.recv(4, socket.MSG_WAITALL)):
                    yield one, Reader(one.recv(size, socket.MSG_WAITALL))
                else:
                    selector.unregister(one)


def play_controller(broker: Broker, partition: dict) -> Iterator[tuple[str, dict]]:
    """Starts the broker, and yields its requests for the metadata log. Each Fetch gets `partition` as its response."""
    versions = [{"ApiKey": key, "MinVersion": 0, "MaxVersion": version} for key, (_, version) in APIS.items()]
    with socket.create_server(("127.0.0.1", broker.controller_port)) as listener:
        broker.begin()
        for connection, reader in frames(listener):
            key, version, correlation, _, _ = reader.i16(), reader.i16(), reader.i32(), reader.string(), reader.tags()
            name, header = APIS[key][0], Writer().i32(correlation)
            if name == "BrokerRegistration":
                # The broker waits for the response. It would exit if the controller lacked this API.
                continue
            if name == "ApiVersions":
                answer = {"ApiKeys": versions}
            else:
                request = messages(name)[0].decode(version, reader)
                yield name, request
                answer = {"Responses": [{"TopicId": request["Topics"][0]["TopicId"], "Partitions": [partition]}]}
                header = header.tags()
            connection.sendall(frame(header.data + messages(name)[1].encode(version, answer)))


@PLAYED
def test_asks_for_metadata_in_the_configured_sizes(new_broker):
    sizes = {"controller.quorum.fetch.max.bytes": "1234", "controller.quorum.fetch.snapshot.max.bytes": "567"}
    snapshot = {"CurrentLeader": {"LeaderId": 1, "LeaderEpoch": 1}, "SnapshotId": {"EndOffset": 9, "Epoch": 1}}
    asked = zip(range(2), play_controller(follower(new_broker, sizes), snapshot))
    assert [(name, request["MaxBytes"]) for _, (name, request) in asked] == [("Fetch", 1234), ("FetchSnapshot", 567)]


@PLAYED
def test_fetches_metadata_at_once_when_backoff_is_zero(new_broker):
    """With the default, the wait grows to half a second."""
    broker = follower(new_broker, {"controller.quorum.retry.backoff.ms": "0"})
    asked = enumerate(play_controller(broker, {"ErrorCode": NOT_LEADER}))
    more_than_default = 20 + int(4 * settings.PATIENCE)
    until("many attempts", lambda: any(next(asked)[0] > more_than_default for _ in range(10)))


def test_writes_empty_metadata_when_an_idle_interval_is_set(new_broker):
    """Without the setting, Kafka writes two empty records per second, and Ottla writes none."""
    broker = new_broker({"metadata.max.idle.interval.ms": "2"}).start()
    request = {"Topics": [{"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}]}
    with Connection(broker) as connection:
        end = lambda: connection.ask("DescribeQuorum", 0, request)["Topics"][0]["Partitions"][0]["HighWatermark"]
        more_than_default = end() + 20 + int(2 * settings.PATIENCE)
        until("many records", lambda: end() > more_than_default)


@pytest.mark.long
def test_compresses_offsets_when_a_codec_is_set(new_broker):
    broker = new_broker({"offsets.topic.compression.codec": str(ZSTD), "offsets.topic.num.partitions": "1"}).start()

    def commits(connection: Connection) -> bool:
        connection.ask(*requests.metadata(4, "orders", may_create=True))
        connection.ask("FindCoordinator", 0, {"Key": "readers"})
        response = connection.ask(*requests.offset_commit(7, "readers", "orders", 42))
        return response["Topics"][0]["Partitions"][0]["ErrorCode"] == 0

    with Connection(broker) as connection:
        until("a commit", lambda: commits(connection))
    [segment] = broker.segments("__consumer_offsets")
    assert {batch.codec for batch in batches(segment.read_bytes())} == {ZSTD}
    broker.terminate()
    with Connection(broker.start()) as connection:
        topics = until("the group", lambda: connection.ask(*requests.offset_fetch(7, "readers", "orders"))["Topics"])
    assert topics[0]["Partitions"][0]["CommittedOffset"] == 42
