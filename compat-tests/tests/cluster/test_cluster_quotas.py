"""Quotas limit clients, but neither brokers nor controllers."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import settings
from harness.nodes.view import until_whole
from harness.waiting import until
from harness.wire.connection import Connection
from harness.wire.quotas import change, throttle

EVERYBODY = {"user": None}
UNKNOWN_TOPIC_OR_PARTITION, COORDINATOR_NOT_AVAILABLE, THROTTLING_QUOTA_EXCEEDED = 3, 15, 89
GROUP, TRANSACTION = 0, 1


def create(broker, name: str, partitions: int = 1, client_id: str = "wire") -> int:
    """Creates a topic and returns the error code."""
    new = {"Name": name, "NumPartitions": partitions, "ReplicationFactor": -1}
    return ask(broker, client_id, "CreateTopics", 7, {"Topics": [new], "timeoutMs": 10_000})["Topics"][0]["ErrorCode"]


def ask(broker, client_id: str, api: str, version: int, body: dict) -> dict:
    """Sends a request on a connection of its own."""
    with Connection(broker, client_id=client_id) as connection:
        return connection.ask(api, version, body)


def use(broker, client_id: str, topic: str, may_create: bool = True) -> int:
    """Requests the metadata of a topic, which creates the topic. Returns the error code."""
    wanted = {"Topics": [{"Name": topic}], "AllowAutoTopicCreation": may_create}
    return ask(broker, client_id, "Metadata", 12, wanted)["Topics"][0]["ErrorCode"]


def exists(broker, topic: str) -> bool:
    return use(broker, "observer", topic, may_create=False) == 0


def coordinator(broker, kind: int) -> int:
    """Requests a coordinator, which creates its topic. Returns the error code."""
    answer = ask(broker, "finder", "FindCoordinator", 4, {"KeyType": kind, "CoordinatorKeys": ["key"]})
    return answer["Coordinators"][0]["ErrorCode"]


@pytest.fixture
def limited(new_cluster, unique, request):
    """A broker, where each client id may create one large topic. By default, the controller is another node."""
    cluster = new_cluster(getattr(request, "param", "1+1"), overrides={"num.partitions": "30"}).start()
    [broker] = cluster.brokers
    change(broker, {"client-id": None}, controller_mutation_rate=0.1)

    def is_limited() -> bool:
        client = unique("first")
        create(broker, unique("topic"), 30, client)
        return create(broker, unique("topic"), 30, client) == THROTTLING_QUOTA_EXCEEDED

    until("the quota", is_limited)
    return broker


@pytest.mark.parametrize("limited", ["1", "1+1"], indirect=True)
def test_topics_that_a_client_uses_count_for_its_quota(limited, unique):
    client, first, second, third = unique("client"), unique("first"), unique("second"), unique("third")
    use(limited, client, first)
    until("the first topic", lambda: exists(limited, first))
    assert create(limited, unique("topic"), client_id=client) == THROTTLING_QUOTA_EXCEEDED
    assert use(limited, client, second) == UNKNOWN_TOPIC_OR_PARTITION
    # The controller gets the requests of a broker in order.
    use(limited, unique("client"), third)
    until("the topic of another client", lambda: exists(limited, third))
    assert not exists(limited, second)


def test_topics_of_coordinators_count_for_the_broker(limited, unique):
    broker = str(limited.number)
    until("a group coordinator", lambda: coordinator(limited, GROUP) == 0)
    assert create(limited, unique("topic"), client_id="finder") == 0
    assert create(limited, unique("topic"), client_id=broker) == THROTTLING_QUOTA_EXCEEDED
    assert coordinator(limited, TRANSACTION) == COORDINATOR_NOT_AVAILABLE
    # Each further request waits five seconds for the topic on Ottla, so they wait together. Kafka responds at once.
    with ThreadPoolExecutor(19 if settings.TARGET == "ottla" else 1) as threads:
        assert set(threads.map(coordinator, [limited] * 19, [TRANSACTION] * 19)) == {COORDINATOR_NOT_AVAILABLE}


@pytest.mark.only("ottla", reason="Kafka's controller delays the connection that carries the requests of all clients")
def test_refused_topic_of_a_coordinator_delays_no_client(limited, unique):
    topic = unique("topic")
    until("a group coordinator", lambda: coordinator(limited, GROUP) == 0)
    assert coordinator(limited, TRANSACTION) == COORDINATOR_NOT_AVAILABLE
    use(limited, unique("client"), topic)
    until("the topic of a client", lambda: exists(limited, topic))


def test_refused_topics_do_not_block_other_requests(new_cluster, unique):
    """A broker uses one connection for the requests of all clients, and for the topics that clients create by using
    them."""
    cluster = new_cluster("1+1").start()
    [broker] = cluster.brokers
    change(broker, EVERYBODY, controller_mutation_rate=0.1)
    until("the quota", lambda: create(broker, unique("topic"), 30) == THROTTLING_QUOTA_EXCEEDED)
    client = Connection(broker)
    for _ in range(3):
        client.ask("Metadata", 12, {"Topics": [{"Name": unique("used")}], "AllowAutoTopicCreation": True})
    change(broker, {"user": "bob"}, producer_byte_rate=5.0)


@pytest.mark.only("ottla", reason="Kafka delays new connections between controllers")
def test_node_joins_while_its_user_is_above_the_quota(new_cluster, unique):
    cluster = new_cluster("3").start()
    first, *_, last = cluster.brokers
    name = unique("topic")
    change(first, EVERYBODY, request_percentage=1e-5)
    for node in cluster.brokers:
        until(f"the quota on {node}", lambda: throttle(node, "client", "Metadata", 12, {"Topics": None}))
    assert create(first, name) == 0
    last.kill()
    cluster.start()
    until_whole(cluster, name, 1)
