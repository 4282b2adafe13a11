"""Negotiation of versions, which every client does first."""

import struct

import pytest

from harness import settings
from harness.wire.connection import Connection, Reader, Writer, request

API_VERSIONS, METADATA, PRODUCE, JOIN_GROUP = 18, 3, 0, 11


@pytest.fixture
def connection(broker):
    with Connection(broker) as opened:
        yield opened


def table_v0(reader: Reader) -> dict[int, tuple[int, int]]:
    """Reads the array of ApiVersions versions 0 to 2. Returns the lowest and highest version by key."""
    return {reader.i16(): (reader.i16(), reader.i16()) for _ in range(reader.i32())}


def body_v3(name: str = "wire", version: str = "1.0") -> bytes:
    return Writer().compact_string(name).compact_string(version).tags().data


def table_v3(reader: Reader) -> dict[int, tuple[int, int]]:
    found = {}
    for _ in range(reader.compact_count()):
        key = reader.i16()
        found[key] = (reader.i16(), reader.i16())
        assert reader.tags() == {}
    return found


def test_version_0(connection):
    answer = connection.call(API_VERSIONS, 0)
    assert answer.i16() == 0
    table = table_v0(answer)
    assert answer.done
    assert len(table) >= 22 and all(0 <= low <= high for low, high in table.values())


def test_version_1_adds_the_throttle_time(connection):
    answer = connection.call(API_VERSIONS, 1)
    assert answer.i16() == 0
    table_v0(answer)
    assert answer.i32() == 0 and answer.done


@pytest.mark.parametrize("version", [3, 4, 5])
def test_flexible_versions_have_response_header_0(connection, version):
    body = body_v3()
    if version == 5:
        # Version 5 names the node that the client expects. Without a cluster id and with node id -1, nothing is
        # checked.
        body = Writer().compact_string("wire").compact_string("1.0").compact_string(None).i32(-1).tags().data
    answer = connection.call(API_VERSIONS, version, body, header=2)
    # A response header of version 1 would have an empty tag section here, and the rest could not be parsed.
    assert answer.i16() == 0
    table = table_v3(answer)
    assert answer.i32() == 0
    tags = answer.tags()
    assert answer.done
    assert table[API_VERSIONS] == (0, 5)
    features = finalized(Reader(tags[2]))
    assert features["metadata.version"] >= 25
    assert struct.unpack(">q", tags[1])[0] >= 0


def finalized(reader: Reader) -> dict[str, int]:
    """Returns the highest finalized level of each feature, from tag 2 of ApiVersions."""
    found = {}
    for _ in range(reader.compact_count()):
        name, level = reader.compact_string(), reader.i16()
        assert reader.i16() <= level
        reader.tags()
        found[name] = level
    return found


def test_version_5_names_the_node_it_expects(broker, connection):
    right = Writer().compact_string("wire").compact_string("1.0").compact_string(broker.cluster_id).i32(1).tags().data
    assert connection.call(API_VERSIONS, 5, right, header=2).i16() == 0
    other = Writer().compact_string("wire").compact_string("1.0").compact_string(broker.cluster_id).i32(77).tags().data
    # 129 REBOOTSTRAP_REQUIRED
    assert connection.call(API_VERSIONS, 5, other, header=2).i16() == 129


@pytest.mark.parametrize("version, header", [(99, 2), (6, 2), (32767, 2), (-1, 1)])
def test_unknown_version_gets_the_supported_range(connection, version, header):
    answer = connection.call(API_VERSIONS, version, b"\xff" * 7, header=header)
    # 35 UNSUPPORTED_VERSION. The list must have the key of ApiVersions, or clients cannot retry.
    assert answer.i16() == 35
    assert table_v0(answer)[API_VERSIONS] == (0, 5)
    assert answer.done
    # The connection stays open.
    assert connection.call(API_VERSIONS, 0).i16() == 0


@pytest.mark.parametrize("name, version", [("", "1"), ("-x", "1"), ("x", ""), ("sp ace", "1"), ("ok", "1_0")])
def test_a_bad_client_name_is_an_invalid_request(connection, name, version):
    assert connection.call(API_VERSIONS, 3, body_v3(name, version), header=2).i16() == 42


def test_advertises_the_versions_that_old_clients_need(connection):
    answer = connection.call(API_VERSIONS, 0)
    answer.i16()
    table = table_v0(answer)
    # librdkafka before 2.11 stops compressing if Produce does not start at 0, and stops using groups if JoinGroup does
    # not.
    assert table[PRODUCE] == (0, 13)
    assert table[JOIN_GROUP] == (0, 9)
    assert table[10] == (0, 6), "FindCoordinator"
    assert table[METADATA] == (0, 13)
    assert table[1] == (4, 18), "Fetch"
    assert table[2] == (1, 11), "ListOffsets"


#: All APIs of Kafka 4.4 for clients, with their versions.
KAFKA = {
    0: (0, 13),
    1: (4, 18),
    2: (1, 11),
    3: (0, 13),
    8: (2, 10),
    9: (1, 10),
    10: (0, 6),
    11: (0, 9),
    12: (0, 4),
    13: (0, 5),
    14: (0, 5),
    15: (0, 6),
    16: (0, 5),
    17: (0, 1),
    18: (0, 5),
    19: (2, 7),
    20: (1, 6),
    21: (0, 2),
    22: (0, 5),
    23: (2, 4),
    24: (0, 5),
    25: (0, 4),
    26: (0, 5),
    27: (1, 2),
    28: (0, 6),
    29: (1, 3),
    30: (1, 3),
    31: (1, 3),
    32: (1, 4),
    33: (0, 2),
    34: (1, 2),
    35: (1, 5),
    36: (0, 2),
    37: (0, 3),
    38: (1, 3),
    39: (1, 2),
    40: (1, 2),
    41: (1, 3),
    42: (0, 3),
    43: (0, 2),
    44: (0, 1),
    45: (0, 1),
    46: (0, 0),
    47: (0, 0),
    48: (0, 1),
    49: (0, 1),
    50: (0, 0),
    51: (0, 0),
    55: (0, 2),
    57: (0, 2),
    60: (0, 2),
    61: (0, 0),
    64: (0, 0),
    65: (0, 0),
    66: (0, 2),
    68: (0, 1),
    69: (0, 1),
    74: (0, 1),
    75: (0, 0),
    76: (1, 1),
    77: (1, 1),
    78: (1, 2),
    79: (1, 2),
    80: (0, 1),
    81: (0, 0),
    83: (0, 0),
    84: (0, 0),
    85: (0, 1),
    86: (0, 0),
    87: (0, 1),
    88: (0, 1),
    89: (0, 1),
    90: (0, 1),
    91: (0, 0),
    92: (0, 0),
    93: (0, 0),
    94: (0, 0),
}


#: GetTelemetrySubscriptions and PushTelemetry. Kafka only has them with a metrics reporter for the metrics of clients.
TELEMETRY = {71: (0, 0), 72: (0, 0)}
#: The APIs of the new consumer groups, share groups and Streams groups. Ottla lacks them (docs/API-SUPPORT.md).
NOT_YET = {68, 69, *range(76, 80), *range(83, 94)}


def test_advertises_the_same_versions_as_kafka(connection):
    answer = connection.call(API_VERSIONS, 0)
    answer.i16()
    table = table_v0(answer)
    ottla = {key: versions for key, versions in (KAFKA | TELEMETRY).items() if key not in NOT_YET}
    assert table == (KAFKA if settings.TARGET == "kafka" else ottla)


@pytest.mark.parametrize("key, version", [(METADATA, 14), (METADATA, -1), (1, 3), (1, 19), (8, 1), (19, 1), (22, 99)])
def test_any_other_unsupported_version_closes_the_connection(broker, connection, key, version):
    connection.send(request(key, version, 1, b"\0" * 32, header=1))
    assert connection.closed()
    with Connection(broker) as another:
        assert another.call(API_VERSIONS, 0).i16() == 0


@pytest.mark.parametrize("key", [-1, 4, 5, 6, 7, 87, 500, 32767])
def test_unknown_keys_close_the_connection(connection, key):
    connection.send(request(key, 0, 1))
    assert connection.closed()


@pytest.mark.parametrize("version", [0, 1, 2])
def test_refuses_old_produce_versions_although_advertised(broker, connection, topic, version):
    body = Writer().i16(1).i32(1000).i32(1).string(topic()).i32(1).i32(0).bytes(b"")
    connection.send(request(PRODUCE, version, 1, body.data))
    assert connection.closed()


@pytest.mark.parametrize("version", [0, 1, 2, 3, 4, 5])
def test_old_join_group_is_served(broker, connection, unique, version):
    body = Writer().string(unique("group")).i32(10_000)
    if version >= 1:
        body.i32(10_000)
    body.string("")
    if version >= 5:
        body.string(None)
    body.string("consumer").i32(1).string("range").bytes(b"meta")
    # The coordinator may first have to create its topic. It then returns 15 or 16, or 14 while it loads.
    while True:
        answer = connection.call(JOIN_GROUP, version, body.data)
        if version >= 2:
            assert answer.i32() == 0
        error = answer.i16()
        if error not in (14, 15, 16):
            break
        find_coordinator(connection)
    if version >= 4:
        # 79 MEMBER_ID_REQUIRED: the member gets its id and sends the request again.
        assert error == 79
        return
    assert error == 0
    generation, protocol, leader, member = answer.i32(), answer.string(), answer.string(), answer.string()
    assert (generation, protocol) == (1, "range") and leader == member and member.startswith("wire-")
    assert answer.i32() == 1 and answer.string() == member
    assert answer.bytes() == b"meta" and answer.done


def find_coordinator(connection: Connection) -> None:
    """Makes the broker create the topic of group offsets."""
    connection.call(10, 0, Writer().string("any").data)


def test_null_and_empty_client_ids(broker):
    with Connection(broker) as connection:
        for number, client in enumerate([None, "", "ü" * 100]):
            connection.send(request(API_VERSIONS, 0, number, client=client))
            answer = Reader(connection.receive())
            assert (answer.i32(), answer.i16()) == (number, 0)


def test_unknown_tags_are_skipped(connection):
    body = Writer().compact_string("wire").compact_string("1.0").uvarint(2)
    body.uvarint(7).uvarint(3).raw(b"abc").uvarint(9000).uvarint(0)
    assert connection.call(API_VERSIONS, 3, body.data, header=2).i16() == 0
    head = Writer().i16(API_VERSIONS).i16(3).i32(5).string("wire").uvarint(1).uvarint(42).uvarint(2).raw(b"xy")
    payload = head.raw(body_v3()).data
    connection.send(struct.pack(">i", len(payload)) + payload)
    answer = Reader(connection.receive())
    assert (answer.i32(), answer.i16()) == (5, 0)
