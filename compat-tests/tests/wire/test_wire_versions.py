"""Negotiation of versions, which every client does first."""

import pytest

from harness.wire import requests
from harness.wire.connection import Connection, Request
from harness.wire.encoding import Writer, frame, request_frame  # noqa: TID251

API_VERSIONS, METADATA, PRODUCE, JOIN_GROUP = 18, 3, 0, 11


@pytest.fixture
def connection(broker):
    with Connection(broker) as opened:
        yield opened


def versions_in(answer: dict) -> dict[int, tuple[int, int]]:
    """Returns the lowest and highest version by key. Fails if an API has tagged fields."""
    assert all(api.keys() == {"ApiKey", "MinVersion", "MaxVersion"} for api in answer["ApiKeys"])
    return {api["ApiKey"]: (api["MinVersion"], api["MaxVersion"]) for api in answer["ApiKeys"]}


def hello(version: int, name: str = "wire", release: str = "1.0", **more) -> Request:
    return Request("ApiVersions", version, {"ClientSoftwareName": name, "ClientSoftwareVersion": release} | more)


def test_version_0(connection):
    answer = connection.ask("ApiVersions", 0)
    assert answer["ErrorCode"] == 0
    table = versions_in(answer)
    assert len(table) >= 22 and all(0 <= low <= high for low, high in table.values())


def test_version_1_adds_the_throttle_time(connection):
    answer = connection.ask("ApiVersions", 1)
    assert (answer["ErrorCode"], answer["ThrottleTimeMs"]) == (0, 0)


@pytest.mark.parametrize("version", [3, 4, 5])
def test_flexible_versions_have_response_header_0(connection, version):
    # Version 5 names the node that the client expects. Without a cluster id and with node id -1, nothing is checked.
    # A response header of version 1 would have an empty tag section, and the rest could not be parsed.
    answer = connection.ask(*hello(version, ClusterId=None, NodeId=-1))
    assert (answer["ErrorCode"], answer["ThrottleTimeMs"]) == (0, 0)
    assert versions_in(answer)[API_VERSIONS] == (0, 5)
    features = {feature["Name"]: feature for feature in answer["FinalizedFeatures"]}
    assert all(feature["MinVersionLevel"] <= feature["MaxVersionLevel"] for feature in features.values())
    assert features["metadata.version"]["MaxVersionLevel"] >= 25
    assert answer["FinalizedFeaturesEpoch"] >= 0


def test_version_5_names_the_node_it_expects(broker, connection):
    assert connection.ask(*hello(5, ClusterId=broker.cluster_id, NodeId=1))["ErrorCode"] == 0
    # 129 REBOOTSTRAP_REQUIRED
    assert connection.ask(*hello(5, ClusterId=broker.cluster_id, NodeId=77))["ErrorCode"] == 129


@pytest.mark.parametrize("version", [99, 6, 32767, -1])
def test_unknown_version_gets_the_supported_range(connection, version):
    answer = connection.ask("ApiVersions", version, b"\xff" * 7)
    # 35 UNSUPPORTED_VERSION. The list must have the key of ApiVersions, or clients cannot retry.
    assert answer["ErrorCode"] == 35
    assert versions_in(answer)[API_VERSIONS] == (0, 5)
    # The connection stays open.
    assert connection.ask("ApiVersions", 0)["ErrorCode"] == 0


@pytest.mark.parametrize("name, version", [("", "1"), ("-x", "1"), ("x", ""), ("sp ace", "1"), ("ok", "1_0")])
def test_a_bad_client_name_is_an_invalid_request(connection, name, version):
    assert connection.ask(*hello(3, name, version))["ErrorCode"] == 42


def test_advertises_the_versions_that_old_clients_need(connection):
    table = versions_in(connection.ask("ApiVersions", 0))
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
#: Ottla lists them while a subscription exists, which tests/metrics/test_telemetry.py checks.
TELEMETRY = {71, 72}


def test_advertises_the_same_versions_as_kafka(connection):
    listed = versions_in(connection.ask("ApiVersions", 0))
    table = {key: versions for key, versions in listed.items() if key not in TELEMETRY}
    assert table == KAFKA


@pytest.mark.parametrize("key, version", [(METADATA, 14), (METADATA, -1), (1, 3), (1, 19), (8, 1), (20, 0), (22, 99)])
def test_any_other_unsupported_version_closes_the_connection(broker, connection, key, version):
    connection.write(request_frame(key, version, 1, b"\0" * 32))
    assert connection.closed()
    with Connection(broker) as another:
        assert another.ask("ApiVersions", 0)["ErrorCode"] == 0


@pytest.mark.parametrize("key", [-1, 4, 5, 6, 7, 95, 500, 32767])
def test_unknown_keys_close_the_connection(connection, key):
    connection.write(request_frame(key, 0, 1))
    assert connection.closed()


@pytest.mark.parametrize("version", [0, 1, 2])
def test_refuses_old_produce_versions_although_advertised(broker, connection, topic, version):
    connection.send(requests.produce(version, topic(), b"", Acks=1))
    assert connection.closed()


@pytest.mark.parametrize("version", [0, 1, 2, 3, 4, 5])
def test_old_join_group_is_served(broker, connection, unique, version):
    join = requests.join_group(version, unique("group"), b"meta", 10_000)
    # The coordinator may first have to create its topic. It then returns 15 or 16, or 14 while it loads.
    while True:
        answer = connection.ask(*join)
        assert answer.get("ThrottleTimeMs", 0) == 0
        error = answer["ErrorCode"]
        if error not in (14, 15, 16):
            break
        find_coordinator(connection)
    if version >= 4:
        # 79 MEMBER_ID_REQUIRED: the member gets its id and sends the request again.
        assert error == 79
        return
    assert error == 0
    member = answer["MemberId"]
    assert (answer["GenerationId"], answer["ProtocolName"], answer["Leader"]) == (1, "range", member)
    assert member.startswith("wire-") and answer["Members"] == [{"MemberId": member, "Metadata": b"meta"}]


def find_coordinator(connection: Connection) -> None:
    """Makes the broker create the topic of group offsets."""
    connection.ask("FindCoordinator", 0, {"Key": "any"})


def test_null_and_empty_client_ids(broker):
    with Connection(broker) as connection:
        for client_id in (None, "", "ü" * 100):
            connection.client_id = client_id
            assert connection.ask("ApiVersions", 0)["ErrorCode"] == 0


def test_unknown_tags_are_skipped(connection):
    assert connection.ask(*hello(3, _tags={7: "abc", 9000: ""}))["ErrorCode"] == 0
    head = Writer().i16(API_VERSIONS).i16(3).i32(5).string("wire").uvarint(1).uvarint(42).uvarint(2).raw(b"xy")
    connection.write(frame(head.data + hello(3).encoded()))
    assert hello(3).response(connection.receive(), 5)["ErrorCode"] == 0
