"""Frames: size limits, truncated and hostile frames, pipelined requests, and requests without a response."""

import contextlib
import socket
import struct
import time

import pytest

from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection, Request
from harness.wire.encoding import Writer, frame  # noqa: TID251
from harness.wire.raw import build_batch, fetch_v4


@pytest.fixture
def connection(broker):
    with Connection(broker) as opened:
        yield opened


def alive(broker) -> bool:
    """True if the broker serves a new connection."""
    with Connection(broker) as another:
        return another.ask("ApiVersions", 0)["ErrorCode"] == 0


def produce(topic: str, number: int, acks: int, partition: int = 0) -> Request:
    """Returns a Produce version 3 with one record."""
    return requests.produce(3, topic, build_batch([b"%d" % number]), partition, Acks=acks)


def produced(answer: dict, topic: str) -> tuple[int, int]:
    """Returns the error code and base offset from a Produce response with one partition."""
    partition = requests.only_partition(answer, topic)
    return partition["ErrorCode"], partition["BaseOffset"]


@pytest.mark.parametrize("length", [-1, -(2**31), 2**31 - 1, 104_857_601])
def test_frame_lengths_out_of_range_close_the_connection(broker, connection, length):
    connection.write(struct.pack(">i", length) + b"\0" * 64)
    assert connection.closed()
    assert alive(broker)


def test_a_frame_of_no_bytes_closes_the_connection(broker, connection):
    connection.write(struct.pack(">i", 0))
    assert connection.closed()
    assert alive(broker)


@pytest.mark.parametrize("length", range(1, 8))
def test_frames_too_short_for_a_header_close_the_connection(broker, connection, length):
    connection.write(frame(b"\0" * length))
    assert connection.closed()
    assert alive(broker)


def test_frame_limit_is_configurable_and_exact(new_broker):
    small = new_broker({"socket.request.max.bytes": "1000"}).start()
    hello = lambda size: Request("ApiVersions", 3, {"ClientSoftwareName": "x" * size, "ClientSoftwareVersion": "1"})
    fits = hello(500 + 1004 - len(hello(500).frame()))
    assert len(fits.frame()) == 1004
    with Connection(small) as connection:
        assert connection.ask(*fits)["ErrorCode"] == 0
        connection.write(struct.pack(">i", 1001) + b"\0" * 1001)
        assert connection.closed()


@pytest.mark.parametrize("version", [12, 13, 9])
def test_refuses_a_huge_array_in_five_bytes(broker, connection, version):
    """The array claims four billion elements. This must not cost any memory."""
    connection.send(Request("Metadata", version, b"\xff\xff\xff\xff\x0f"))
    assert connection.closed()
    assert alive(broker)


@pytest.mark.parametrize("count", [2**31 - 1, 1_000_001, 100_000])
def test_arrays_longer_than_their_bytes(broker, connection, count):
    connection.send(Request("Metadata", 1, struct.pack(">i", count) + b"\0" * 10))
    assert connection.closed()
    assert alive(broker)


def test_a_string_longer_than_its_bytes(broker, connection):
    connection.send(Request("Metadata", 1, Writer().i32(1).i16(30_000).raw(b"abc").data))
    assert connection.closed()
    assert alive(broker)


NEVER_MADE = {
    "Name": "never/made",
    "NumPartitions": 1,
    "ReplicationFactor": 1,
    "Configs": [{"Name": "k", "Value": "v"}],
}
#: One valid request per API and version. The tests truncate it at every byte.
SAMPLES = {
    "metadata-4": requests.metadata(4, "topic-of-no-one"),
    "metadata-12": requests.metadata(12, "t"),
    "fetch-4": requests.fetch(4, "t", limit=9, MaxBytes=1 << 20),
    "list-offsets-1": requests.list_offsets(1, "t", -1),
    "find-coordinator-3": Request("FindCoordinator", 3, {"Key": "g"}),
    "find-coordinator-4": Request("FindCoordinator", 4, {"CoordinatorKeys": ["g"]}),
    "offset-fetch-8": Request("OffsetFetch", 8, {"Groups": [{"GroupId": "g", "Topics": None}]}),
    "create-topics-2": Request("CreateTopics", 2, {"Topics": [NEVER_MADE], "timeoutMs": 100, "validateOnly": True}),
    "delete-topics-1": Request("DeleteTopics", 1, {"TopicNames": ["never-made"], "TimeoutMs": 100}),
    "describe-configs-1": requests.describe_configs(1, 2, "never-made", None),
    "join-group-2": requests.join_group(2, "", b"m", 6000),
    "sync-group-3": requests.sync_group(3, "g", {"GenerationId": 1, "MemberId": "m"}, {"m": b"a"}),
    "init-producer-id-2": Request("InitProducerId", 2, {"TransactionalId": None, "TransactionTimeoutMs": 60_000}),
    "describe-groups-5": Request("DescribeGroups", 5, {"Groups": ["g"]}),
    "describe-cluster-0": Request("DescribeCluster", 0),
}


@pytest.mark.parametrize("sample", SAMPLES)
def test_truncated_requests_close_only_their_connection(broker, sample):
    api, version, body = *SAMPLES[sample][:2], SAMPLES[sample].encoded()
    with Connection(broker) as connection:
        assert connection.ask(api, version, body)
    for length in range(len(body)):
        with Connection(broker) as connection:
            connection.send(Request(api, version, body[:length]))
            assert connection.closed(), f"{length} of {len(body)} bytes got a response"
    assert alive(broker)


@pytest.mark.parametrize("sample", SAMPLES)
def test_broker_survives_requests_with_a_changed_byte(broker, sample):
    """The response does not matter here. The next connection must be served."""
    api, version, body = *SAMPLES[sample][:2], SAMPLES[sample].encoded()
    for at in range(len(body)):
        for value in {0, 1, 0x7F, 0x80, 0xFF} - {body[at]}:
            with Connection(broker) as connection:
                connection.send(Request(api, version, body[:at] + bytes([value]) + body[at + 1 :]))
                connection.socket.shutdown(socket.SHUT_WR)
                connection.socket.settimeout(0.05)
                with contextlib.suppress(OSError):
                    connection.socket.recv(1)
        assert broker.alive()
    assert alive(broker)


def test_a_frame_that_arrives_byte_by_byte(connection):
    for byte in requests.API_VERSIONS.frame(77):
        connection.write(bytes([byte]))
        time.sleep(0)
    assert requests.API_VERSIONS.response(connection.receive(), 77)["ErrorCode"] == 0


def test_a_connection_closed_in_the_middle_of_a_frame(broker, connection):
    connection.write(Request("Metadata", 1).frame()[:-2])
    connection.close()
    assert alive(broker)


def test_pipelined_requests_are_answered_in_order(broker, connection, topic):
    name = topic()
    # A long poll comes first. The responses of the quick requests must not overtake it.
    sent = [requests.fetch(4, name, MaxWaitMs=300)]
    for number in range(1, 60):
        sent.append([requests.metadata(1, name), produce(name, number, acks=1), requests.API_VERSIONS][number % 3])
    connection.send(*sent)
    # Each response must have the correlation id of the oldest request.
    assert all([connection.response() for _ in sent])


def test_lists_new_end_when_a_fetch_waits_before_it(broker, connection, topic):
    name = topic()
    waiting = requests.fetch(4, name, MaxWaitMs=3_600_000)
    connection.send(requests.API_VERSIONS, waiting, requests.list_offsets(1, name, -1))
    # This response shows that the requests have arrived.
    connection.response()
    with Connection(broker) as producer:
        assert produced(producer.ask(*produce(name, 0, acks=-1)), name) == (0, 0)
    assert connection.response()["Responses"][0]["Partitions"][0]["HighWatermark"] == 1
    assert connection.response()["Topics"][0]["Partitions"][0]["Offset"] == 1


def test_pipelined_produce_keeps_its_order(connection, topic):
    name = topic()
    connection.send(*(produce(name, i, acks=-1) for i in range(50)))
    assert [produced(connection.response(), name) for _ in range(50)] == [(0, i) for i in range(50)]


def test_acks_0_has_no_response(broker, connection, topic):
    name = topic()
    for i in range(3):
        connection.send(produce(name, i, acks=0))
    # The next bytes on the connection are the response to the next request.
    assert connection.ask("ApiVersions", 0)["ErrorCode"] == 0
    until("three records", lambda: fetch_v4(connection, name, 0, 0)[0] == 3)


def test_an_error_under_acks_0_closes_the_connection(broker, connection, topic):
    name = topic()
    connection.send(produce(name, 0, acks=0, partition=99))
    assert connection.closed()
    assert alive(broker)


def test_acks_out_of_range(connection, topic):
    name = topic()
    error, _ = produced(connection.ask(*produce(name, 0, acks=7)), name)
    assert error == 21  # INVALID_REQUIRED_ACKS


def test_many_connections(broker):
    opened = []
    for _ in range(300):
        opened.append(Connection(broker))
        assert opened[-1].ask("ApiVersions", 0)["ErrorCode"] == 0
    for connection in opened:
        assert connection.ask("ApiVersions", 0)["ErrorCode"] == 0
    for connection in opened:
        connection.close()
