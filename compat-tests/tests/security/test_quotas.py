"""Quotas of clients: which one applies, and what happens to clients above it."""

import select

import pytest

from harness.clients.rdkafka import consumer, create_topic
from harness.nodes.broker import Broker
from harness.waiting import until
from harness.wire.connection import Connection, Request
from harness.wire.groups import Client, Group, partitions
from harness.wire.members import KINDS, Streams, reading, settle, topology
from harness.wire.quotas import NOTHING, PLENTY, alter, change, fetched, produced, quotas, throttle

USER = "ANONYMOUS"
MISSING_INTERNAL_TOPICS = 3
#: The request that a partition's leader sends to a transaction coordinator.
TRANSACTION = {
    "TransactionalId": "t",
    "ProducerId": 1,
    "VerifyOnly": True,
    "Topics": [{"Name": "t", "Partitions": [0]}],
}


@pytest.fixture(scope="module")
def limited(tmp_path_factory):
    """A broker whose quotas no other test changes."""
    broker = Broker(tmp_path_factory.mktemp("limited"))
    broker.start()
    yield broker
    alive, log = broker.alive(), broker.log
    broker.kill()
    assert alive and "panicked at" not in log


@pytest.fixture(autouse=True)
def unlimited(limited):
    """Removes all quotas after each test."""
    yield
    for entity, values in quotas(limited):
        change(limited, entity, **dict.fromkeys(values))
    until("no quotas", lambda: not quotas(limited))


def test_most_specific_quota_applies(limited, unique):
    topic, client = create_topic(limited.bootstrap, unique("levels")), unique("client")
    levels = [
        {"user": USER, "client-id": client},
        {"user": USER, "client-id": None},
        {"user": USER},
        {"user": None, "client-id": client},
        {"user": None, "client-id": None},
        {"user": None},
        {"client-id": client},
        {"client-id": None},
    ]

    def is_delayed() -> bool:
        return throttle(limited, client, "Produce", 9, produced(topic)) > 0

    # From the least specific level on, each new quota replaces the effect of all others.
    value = NOTHING
    for level in reversed(levels):
        change(limited, level, producer_byte_rate=value)
        until(f"the effect of {value} on {level}", lambda: is_delayed() == (value == NOTHING))
        value = PLENTY if value == NOTHING else NOTHING
    # For another client id, only the quotas that do not name this client id apply.
    assert throttle(limited, unique("other"), "Produce", 9, produced(topic)) > 0
    change(limited, levels[1], producer_byte_rate=PLENTY)
    until("the quota for other clients", lambda: not throttle(limited, unique("other"), "Produce", 9, produced(topic)))


def test_answer_comes_first_and_the_next_request_waits(limited, unique):
    topic, name = create_topic(limited.bootstrap, unique("paused")), unique("client")
    change(limited, {"client-id": name}, producer_byte_rate=NOTHING)
    until("the quota", lambda: throttle(limited, name, "Produce", 9, produced(topic)))
    delayed, other = (Connection(limited, client_id=name), Connection(limited, client_id=unique("other")))
    answer = delayed.ask("Produce", 9, produced(topic))
    assert answer["ThrottleTimeMs"] > 60_000
    assert answer["Responses"][0]["PartitionResponses"][0]["ErrorCode"] == 0
    delayed.send(Request("ApiVersions", 3, {"ClientSoftwareName": "a", "ClientSoftwareVersion": "1"}))
    for _ in range(50):
        assert other.ask("Produce", 9, produced(topic))["ThrottleTimeMs"] == 0
    readable, _, _ = select.select([delayed.socket], [], [], 0)
    assert not readable, "the broker has read a request of a delayed client"
    # With acks=0, there is no response, but the client is delayed, too.
    silent = Connection(limited, client_id=name)
    silent.send(Request("Produce", 9, produced(topic, acks=0)))
    silent.send(Request("ApiVersions", 3, {"ClientSoftwareName": "a", "ClientSoftwareVersion": "1"}))
    for _ in range(50):
        other.ask("Produce", 9, produced(topic))
    readable, _, _ = select.select([silent.socket], [], [], 0)
    assert not readable, "acks=0 avoids the quota"


def test_consumer_above_its_quota_gets_no_records(limited, unique):
    topic, name = create_topic(limited.bootstrap, unique("read")), unique("client")
    writer = Connection(limited)
    for _ in range(5):
        writer.ask("Produce", 9, produced(topic, size=2000))
    change(limited, {"client-id": name}, consumer_byte_rate=1000.0)
    until("the quota", lambda: [values for entity, values in quotas(limited, client_id=name)])

    def fetch() -> tuple[int, int]:
        """Returns the throttle time and the number of records."""
        client = Connection(limited, client_id=name)
        answer = client.ask("Fetch", 12, fetched(topic, 5000))
        client.close()
        partitions = [one for response in answer["Responses"] for one in response["Partitions"]]
        return answer["ThrottleTimeMs"], sum(len(one["Records"] or "") for one in partitions)

    def refused() -> list:
        seen.append(fetch())
        return seen[-1][0] and seen

    seen = []
    *served, last = until("a delayed consumer", refused)
    assert last[1] == 0, "a delayed consumer gets no records"
    assert served and all(size > 0 for _, size in served), "a consumer within its quota gets records"


def test_consumer_reads_everything_in_spite_of_its_quota(limited, unique):
    topic, name = create_topic(limited.bootstrap, unique("slow")), unique("client")
    writer = Connection(limited)
    for _ in range(20):
        writer.ask("Produce", 9, produced(topic, size=2000))
    change(limited, {"client-id": name}, consumer_byte_rate=3000.0)
    reader = consumer(limited.bootstrap, unique("group"), client_id=name)
    reader.subscribe([topic])
    offsets = []
    until("all records", lambda: offsets.extend(one.offset() for one in reader.consume(100, 0.5)) or len(offsets) >= 20)
    reader.close()
    assert offsets == list(range(20))


@pytest.mark.only("ottla", reason="Kafka never sends a batch that is larger than the quota allows")
def test_consumer_gets_a_batch_larger_than_its_quota(limited, unique):
    topic, name = create_topic(limited.bootstrap, unique("large")), unique("client")
    Connection(limited).ask("Produce", 9, produced(topic, size=5000))
    change(limited, {"client-id": name}, consumer_byte_rate=100.0)
    until("the quota", lambda: quotas(limited, client_id=name))
    answers = [Connection(limited, client_id=name).ask("Fetch", 12, fetched(topic, 1 << 20)) for _ in range(2)]
    assert all(answer["ThrottleTimeMs"] > 0 for answer in answers)
    assert [len(answer["Responses"]) for answer in answers] == [1, 0]


def test_request_time_counts(limited, unique):
    name = unique("client")
    ask = lambda: throttle(limited, name, "Metadata", 12, {"Topics": None})
    assert ask() == 0
    change(limited, {"client-id": name}, request_percentage=1e-5)
    # The time is at most one sample of the window.
    assert 0 < until("a delayed client", ask) <= 1000
    assert throttle(limited, unique("other"), "Metadata", 12, {"Topics": None}) == 0


@pytest.mark.only("ottla", reason="Kafka delays new connections, too, even those between brokers")
def test_new_connections_have_no_quota(limited, unique):
    name = unique("client")
    change(limited, {"client-id": name}, request_percentage=1e-5)
    until("a delayed client", lambda: throttle(limited, name, "Metadata", 12, {"Topics": None}))
    hello = {"ClientSoftwareName": "a", "ClientSoftwareVersion": "1"}
    assert [throttle(limited, name, "ApiVersions", 3, hello) for _ in range(3)] == [0, 0, 0]


def test_changes_of_partitions_above_the_quota_are_refused(limited, unique):
    name, topic = unique("client"), unique("many")
    # The budget is the quota of eleven seconds, and the last change may exceed it.
    change(limited, {"user": USER, "client-id": name}, controller_mutation_rate=0.1)
    until("the quota", lambda: quotas(limited, client_id=name))

    def ask(api: str, version: int, body: dict) -> dict:
        client = Connection(limited, client_id=name)
        answer = client.ask(api, version, body)
        client.close()
        return answer

    def create(topic: str, version: int = 7, **more) -> tuple[int, bool]:
        """Returns the error code, and whether the client must wait."""
        new = {"Name": topic, "NumPartitions": 30, "ReplicationFactor": 1}
        answer = ask("CreateTopics", version, {"Topics": [new], "timeoutMs": 10_000} | more)
        assert answer["Topics"][0].get("ErrorMessage") is None
        return answer["Topics"][0]["ErrorCode"], answer["ThrottleTimeMs"] > 0

    def created(topic: str) -> bool:
        return (
            ask("Metadata", 12, {"Topics": [{"Name": topic}], "AllowAutoTopicCreation": False})["Topics"][0][
                "ErrorCode"
            ]
            == 0
        )

    def is_limited() -> bool:
        return create(unique("first"))[0] == 89

    until("the effect of the quota", is_limited)
    assert create(topic) == (89, True)
    assert create(topic, validateOnly=True) == (89, True)
    # Clients that do not know the error get the topic, and must wait.
    assert create(topic, version=5) == (0, True)
    until("the topic", lambda: created(topic))
    grown = ask(
        "CreatePartitions", 3, {"Topics": [{"Name": topic, "Count": 31, "Assignments": None}], "TimeoutMs": 10_000}
    )
    assert (grown["Results"][0]["ErrorCode"], grown["ThrottleTimeMs"] > 0) == (89, True)
    assert grown["Results"][0]["ErrorMessage"] is None
    deleted = ask("DeleteTopics", 6, {"Topics": [{"Name": topic}], "TimeoutMs": 10_000})
    assert (deleted["Responses"][0]["ErrorCode"], deleted["ThrottleTimeMs"] > 0) == (89, True)
    assert deleted["Responses"][0]["ErrorMessage"] is None
    deleted = ask("DeleteTopics", 4, {"TopicNames": [topic], "TimeoutMs": 10_000})
    assert (deleted["Responses"][0]["ErrorCode"], deleted["ThrottleTimeMs"] > 0) == (0, True)


@pytest.mark.long
@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.TYPE)
def test_delays_heartbeats_when_request_time_is_used(limited, unique, kind):
    client, name = Client(limited), unique("client")
    member = kind(Group(client, unique("group")), "a", [client.create(unique("topic"))]).join()
    with Connection(limited, client_id=name) as member.connection:
        assert member.beat()["ThrottleTimeMs"] == 0
        change(limited, {"client-id": name}, request_percentage=1e-5)
        assert 0 < until("a delayed member", lambda: member.beat()["ThrottleTimeMs"]) <= 1000


@pytest.mark.long
def test_creates_no_internal_topic_when_quota_is_used(limited, unique):
    client, name, changelog = Client(limited), unique("client"), unique("changelog")
    source = client.create(unique("source"))
    stateful = topology(reading(source, StateChangelogTopics=[{"Name": changelog}]))
    member = Streams(Group(client, unique("group")), "a", [], Topology=stateful)
    change(limited, {"client-id": name}, controller_mutation_rate=0.1)
    new = lambda: {"Topics": [{"Name": unique("many"), "NumPartitions": 30, "ReplicationFactor": 1}]}
    until("a used quota", lambda: throttle(limited, name, "CreateTopics", 7, new() | {"timeoutMs": 10_000}))
    with Connection(limited, client_id=name) as member.connection:
        member.join()
        until("the cause", lambda: member.beat() and "quota" in member.status[MISSING_INTERNAL_TOPICS].lower())
        assert client.partition_count(changelog) == 0
        change(limited, {"client-id": name}, controller_mutation_rate=PLENTY)
        settle([member], partitions(source))


def test_controller_limits_clients_that_connect_to_it(limited, unique):
    slow, large, port = unique("client"), unique("client"), limited.controller_port
    change(limited, {"client-id": slow}, request_percentage=1e-5)
    ask = lambda name: throttle(limited, name, "DescribeCluster", 1, {"EndpointType": 2}, port)
    assert 0 < until("a delayed client", lambda: ask(slow)) <= 1000
    assert ask(unique("other")) == 0
    change(limited, {"client-id": large}, controller_mutation_rate=0.1)

    def create() -> tuple[int, bool]:
        """Returns the error code, and whether the client must wait."""
        client = Connection(limited, port=port, client_id=large)
        new = {"Name": unique("topic"), "NumPartitions": 30, "ReplicationFactor": 1}
        answer = client.ask("CreateTopics", 7, {"Topics": [new], "timeoutMs": 10_000})
        client.close()
        return answer["Topics"][0]["ErrorCode"], answer["ThrottleTimeMs"] > 0

    until("the effect of the quota", lambda: create() == (89, True))


@pytest.mark.parametrize(
    ("api", "version", "body", "counts"),
    [
        ("ListOffsets", 7, {"ReplicaId": 2}, True),
        ("OffsetForLeaderEpoch", 4, {"ReplicaId": 2}, True),
        ("AddPartitionsToTxn", 5, {"Transactions": [TRANSACTION]}, True),
        ("Fetch", 12, {"ReplicaId": 2, "SessionEpoch": -1}, False),
    ],
)
def test_requests_of_other_brokers_count_except_fetch(limited, unique, api, version, body, counts):
    name = unique("broker")
    change(limited, {"client-id": name}, request_percentage=1e-5)
    until("the quota", lambda: throttle(limited, name, "Metadata", 12, {"Topics": None}))
    assert (throttle(limited, name, api, version, body) > 0) == counts


def test_address_that_connects_too_often_is_refused(limited):
    address = "127.0.0.7"
    change(limited, {"ip": address}, connection_creation_rate=1.0)

    def is_refused() -> bool:
        client = Connection(limited, source=address)
        client.send(Request("ApiVersions", 0, {}))
        refused = client.closed()
        client.close()
        return refused

    until("a refused connection", is_refused)
    assert Connection(limited).ask("ApiVersions", 0, {})["ErrorCode"] == 0
    change(limited, {"ip": address}, connection_creation_rate=None)
    until("an accepted connection", lambda: not is_refused())


def test_listener_accepts_connections_slowly(new_broker):
    broker = new_broker().start()
    config = {"Name": "listener.name.plaintext.max.connection.creation.rate", "Value": "1", "ConfigOperation": 0}
    resource = {"ResourceType": 4, "ResourceName": "1", "Configs": [config]}
    known = Connection(broker)
    assert known.ask("IncrementalAlterConfigs", 1, {"Resources": [resource]})["Responses"][0]["ErrorCode"] == 0
    clients = []

    def is_waiting() -> bool:
        """True if some of eight new clients get no response, while another connection is served."""
        new = [Connection(broker) for _ in range(8)]
        clients.extend(new)
        for client in new:
            client.send(Request("ApiVersions", 0, {}))
        for _ in range(3):
            known.ask("ApiVersions", 0, {})
        answered, _, _ = select.select([client.socket for client in new], [], [], 0)
        return len(answered) < len(new)

    until("clients that wait", is_waiting)
    assert all(client.receive() for client in clients), "every client is served in the end"


@pytest.mark.parametrize(
    ("entity", "changes", "error"),
    [
        ({}, [("producer_byte_rate", 1.0)], "Invalid empty client quota entity"),
        ({"group": "g"}, [("producer_byte_rate", 1.0)], "Unhandled client quota entity type: group"),
        ({"user": ""}, [("producer_byte_rate", 1.0)], "Empty user not supported"),
        (
            {"ip": "10.0.0.1", "user": "ann"},
            [("connection_creation_rate", 1.0)],
            "Invalid quota entity combination, IP entity shouldnot be combined with User or ClientId",
        ),
        (
            {"ip": "not an address"},
            [("connection_creation_rate", 1.0)],
            "not an address is not a valid IP or resolvable host.",
        ),
        ({"ip": "10.0.0.1"}, [("producer_byte_rate", 1.0)], "Invalid configuration key producer_byte_rate"),
        (
            {"ip": "10.0.0.1"},
            [("connection_creation_rate", 1.5)],
            "connection_creation_rate cannot be a fractional value.",
        ),
        (
            {"ip": "10.0.0.1"},
            [("connection_creation_rate", 3e9)],
            "Proposed value for connection_creation_rate is too large for an INT.",
        ),
        ({"user": "ann"}, [("connection_creation_rate", 1.0)], "Invalid configuration key connection_creation_rate"),
        ({"user": "ann"}, [("other", 1.0)], "Invalid configuration key other"),
        ({"user": "ann"}, [("producer_byte_rate", -1.0)], "Quota producer_byte_rate must be greater than 0"),
        ({"user": "ann"}, [("consumer_byte_rate", 1.5)], "consumer_byte_rate cannot be a fractional value."),
        (
            {"user": "ann"},
            [("consumer_byte_rate", 1e19)],
            "Proposed value for consumer_byte_rate is too large for a LONG.",
        ),
        (
            {"user": "ann", "client-id": None},
            [("request_percentage", 1.0), ("request_percentage", 2.0)],
            "Ignoring duplicate entity ClientQuotaEntity(entries={client-id=null, user=ann})",
        ),
    ],
)
def test_refuses_senseless_quotas(limited, entity, changes, error):
    assert alter(limited, entity, changes) == (42, error)
    assert quotas(limited) == []


def test_validation_changes_nothing(limited):
    assert alter(limited, {"user": "ann"}, [("producer_byte_rate", 5.0)], ValidateOnly=True) == (0, None)
    assert quotas(limited) == []
    change(limited, {"user": "ann"}, producer_byte_rate=5.0, request_percentage=2.5)
    ann = [({"user": "ann"}, {"producer_byte_rate": 5.0, "request_percentage": 2.5})]
    until("the quotas", lambda: quotas(limited) == ann)
    assert alter(limited, {"user": "ann"}, [("producer_byte_rate", None)], ValidateOnly=True) == (0, None)
    assert quotas(limited, strict=True, user="ann") == ann
    # Controllers accept the request, too.
    change(limited, {"user": "ann"}, port=limited.controller_port, producer_byte_rate=None)
    until("the removal", lambda: quotas(limited) == [({"user": "ann"}, {"request_percentage": 2.5})])
