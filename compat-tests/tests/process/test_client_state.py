"""Producer ids, groups, offsets and transactional ids share one memory pool."""

import itertools
import re
import time
from collections import Counter
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from harness import mirroring
from harness.checks import metrics
from harness.checks.metrics import sample
from harness.clients import rdkafka
from harness.nodes.broker import Broker
from harness.ports import free_port
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection, Request
from harness.wire.groups import Client, Group
from harness.wire.raw import build_batch, produce_v8

pytestmark = pytest.mark.only("ottla", reason="Kafka has no limit for the state of clients")

LOAD_IN_PROGRESS, NOT_ENOUGH_REPLICAS, MEMBER_ID_REQUIRED = 14, 19, 79
PARTITIONS = 50
#: Real producers get lower ids.
FIRST_ID = 1 << 40
SMALL = {"ottla.memory.bytes": str(64 << 20)}


@pytest.fixture
def node(new_broker):
    """Creates a broker with metrics and small internal topics, but does not start it."""

    def make(more: dict[str, str]) -> Broker:
        few = {"offsets.topic.num.partitions": "2", "transaction.state.log.num.partitions": "2"}
        return new_broker({"ottla.http.address": f"127.0.0.1:{free_port()}"} | few | more)

    return make


def used(broker: Broker) -> float:
    return metrics.of(broker)[sample("ottla_memory_used_bytes", pool="client_state")]


def share(broker: Broker) -> float:
    """Returns the used fraction of the memory pool for client state."""
    return used(broker) / metrics.of(broker)[sample("ottla_memory_limit_bytes", pool="client_state")]


def warnings(broker: Broker, state: str, client: str) -> list[str]:
    """Returns whether each warning about a client says "will soon be" or "are" refused, without duplicates."""
    pattern = f'New {state} of client "{client}" of "User:ANONYMOUS" at 127.0.0.1:\\d+ (will soon be|are) refused'
    found = re.findall(pattern, broker.log)
    assert len(found) < 20, "warnings are limited"
    return list(dict.fromkeys(found))


def batch(producer: int, sequence: int = 0, timestamp: int | None = None) -> bytes:
    return build_batch([b"x"], producer_id=FIRST_ID + producer, epoch=0, sequence=sequence, timestamp=timestamp)


def flood(connection: Connection, topic: str, producers: range, timestamp: int | None = None) -> Counter[int]:
    """Writes one batch of each producer, and counts the error codes."""
    errors: Counter[int] = Counter()
    for first in producers[::PARTITIONS]:
        data = [{"Index": index, "Records": batch(first + index, 0, timestamp)} for index in range(PARTITIONS)]
        body = {"Acks": 1, "TimeoutMs": 30_000, "TopicData": [{"Name": topic, "PartitionData": data}]}
        [answer] = connection.ask("Produce", 8, body)["Responses"]
        errors.update(partition["ErrorCode"] for partition in answer["PartitionResponses"])
    return errors


def refusals(broker: Broker) -> float:
    key = sample("kafka_network_requestmetrics_errors_total", request="Produce", error="NOT_ENOUGH_REPLICAS")
    return metrics.of(broker)[key]


def commit(group: str, topic: str, partitions: Iterable[int], offset: int = 1, metadata: str = "") -> Request:
    offsets = [{"PartitionIndex": i, "CommittedOffset": offset, "CommittedMetadata": metadata} for i in partitions]
    return Request("OffsetCommit", 9, {"GroupId": group, "Topics": [{"Name": topic, "Partitions": offsets}]})


def codes(answer: dict) -> list[int]:
    """Returns the error codes of a response: those of a commit's partitions, or its only one."""
    parts = answer["Topics"][0]["Partitions"] if "Topics" in answer else [answer]
    return [one["ErrorCode"] for one in parts]


def consumer(group: str, topic: str) -> Request:
    member = {"GroupId": group, "MemberId": "a", "RebalanceTimeoutMs": 600_000}
    return Request("ConsumerGroupHeartbeat", 1, member | {"SubscribedTopicNames": [topic], "TopicPartitions": []})


def init(name: str) -> Request:
    return Request("InitProducerId", 1, {"TransactionalId": name, "TransactionTimeoutMs": 60_000})


def until_loaded(broker: Broker) -> Client:
    """Waits for the coordinators of groups and transactions."""
    client = Client(broker)
    for name in "ab":
        Group(client, name, {})
        client.ask("FindCoordinator", 1, {"Key": name, "KeyType": 1})
        until("a transaction coordinator", lambda: client.ask(*init(name))["ErrorCode"] == 0)  # noqa: B023
    return client


def fill_with_groups(broker: Broker) -> list[str]:
    """Creates groups with offsets in the topic "read" until one is refused. Returns the names of the others."""
    until_loaded(broker).create("read", 11)
    job = Connection(broker, client_id="job-1")

    def is_created(name: str) -> bool:
        return not any(codes(job.ask(*commit(name, "read", range(10), metadata="m" * 4000))))

    return list(itertools.takewhile(is_created, (f"g{number}" for number in range(1000))))


def delete(broker: Broker, groups: list[str]) -> None:
    client = Client(broker)
    for name in groups:
        assert Group(client, name, {}).delete() == 0
    until("free memory", lambda: share(broker) < 0.5)


def fill_with_producers(broker: Broker) -> list[str]:
    """Floods the topic "flooded" with producers. Groups take most of the memory, because they are quicker to create."""
    groups = fill_with_groups(broker)
    rdkafka.create_topic(broker.bootstrap, "flooded", PARTITIONS)
    errors = flood(Connection(broker, client_id="job-1"), "flooded", range(32_000))
    assert set(errors) == {0, NOT_ENOUGH_REPLICAS} and errors[NOT_ENOUGH_REPLICAS] > 2500
    return groups


def beside_the_flood(broker: Broker) -> list[str]:
    """Returns the values in the topic "flooded" that are not from the flood."""
    partitions = rdkafka.values(broker.bootstrap, "flooded", PARTITIONS).values()
    return [value for values in partitions for value in values if value != "x"]


def test_refuses_only_new_producers_of_flooded_partitions(node):
    broker = node(SMALL).start()
    groups = fill_with_producers(broker)
    assert 1 < share(broker) < 1.26
    assert warnings(broker, "producer ids", "job-1")[-1] == "are"
    late = Connection(broker, client_id="job-2")
    assert produce_v8(late, "flooded", batch(0)) == (0, 0), "a retry is still known"
    assert produce_v8(late, "flooded", batch(0, 1))[0] == 0, "a known producer goes on"
    rdkafka.produce(broker.bootstrap, rdkafka.create_topic(broker.bootstrap, "other"), [{"value": b"healthy"}])

    assert produce_v8(late, "flooded", batch(-1))[0] == NOT_ENOUGH_REPLICAS
    before, values = refusals(broker), [f"value {number}" for number in range(10)]
    waiting = rdkafka.producer(broker.bootstrap, client_id="job-3", batch_num_messages=1)
    for value in values:
        waiting.produce("flooded", value, partition=0)
    until("retries of librdkafka", lambda: refusals(broker) > before + len(values))
    assert produce_v8(late, "flooded", batch(-1))[0] == NOT_ENOUGH_REPLICAS
    delete(broker, groups)
    assert produce_v8(late, "flooded", batch(-1, 1))[0] == NOT_ENOUGH_REPLICAS, "the first batch would be lost"
    assert [produce_v8(late, "flooded", batch(-1, sequence))[0] for sequence in (0, 1)] == [0, 0]
    assert waiting.flush(60) == 0
    assert beside_the_flood(broker) == values


@pytest.mark.long
def test_expired_producer_goes_on_after_a_refusal_elsewhere(node):
    broker = node(SMALL).start()
    groups = fill_with_producers(broker)
    connection = Connection(broker)
    assert produce_v8(connection, "flooded", batch(-1))[0] == NOT_ENOUGH_REPLICAS
    delete(broker, groups)
    until("the batch", lambda: produce_v8(connection, "read", batch(-1, 7))[0] == 0, patience=120)


@pytest.mark.long
def test_java_retries_until_idle_producers_have_expired(node, tools):
    broker = node(SMALL).start()
    fill_with_producers(broker)
    before = refusals(broker)
    settings = ["acks=all", "enable.idempotence=true", "client.id=job-2", "retries=1000000"]
    arguments = ["--bootstrap-server", broker.bootstrap, "--topic", "flooded"]
    arguments += [word for setting in settings for word in ("--command-property", setting)]
    with ThreadPoolExecutor() as pool:
        running = pool.submit(tools.run, "org.apache.kafka.tools.ConsoleProducer", *arguments, stdin="a\nb\n")
        until("retries of Java", lambda: running.done() or refusals(broker) > before + 2)
        assert not running.done(), running.result().err
        broker.kill()
        broker.properties["ottla.producer.id.expiration.min.ms"] = "3000"
        broker.write_config()
        broker.start()
        running.result().ok()
    assert sorted(beside_the_flood(broker)) == ["a", "b"]


@pytest.mark.long
def test_mirror_copies_more_past_producers_than_fit(node):
    source, destination = mirroring.started(node(mirroring.properties()), node(mirroring.properties() | SMALL))
    topic = rdkafka.create_topic(source.bootstrap, "history", PARTITIONS)
    two_days_ago = int(time.time() - 2 * 86400) * 1000
    assert set(flood(Connection(source), topic, range(125_000), two_days_ago)) == {0}
    mirroring.Mirror(source, destination).create()
    for partition in range(PARTITIONS):
        mirroring.until_copied(source, destination, topic, partition)
    assert share(destination) < 0.9
    rdkafka.produce(destination.bootstrap, rdkafka.create_topic(destination.bootstrap, "own"), [{"value": b"new"}])


@pytest.mark.explore
@pytest.mark.root(reason="limits memory with a cgroup")
@pytest.mark.timeout(900)
def test_survives_a_million_producer_ids_in_128_mib(node, memory_limit):
    broker = node({})
    limit = memory_limit(broker, 128)
    broker.start()
    flooded = rdkafka.create_topic(broker.bootstrap, "flooded", PARTITIONS)
    topic = rdkafka.create_topic(broker.bootstrap, "other")
    healthy = [Connection(broker, client_id=f"service-{number}") for number in range(1000)]
    assert set(flood(Connection(broker), flooded, range(1_000_000))) == {0, NOT_ENOUGH_REPLICAS}
    for number, connection in enumerate(healthy):
        assert produce_v8(connection, topic, batch(-1 - number)) == (0, number)
        connection.close()
    for stop in (broker.kill, broker.terminate):
        stop()
        connection = Connection(broker.start())
        until("the known retry", lambda: produce_v8(connection, flooded, batch(0)) == (0, 0))  # noqa: B023
        rdkafka.produce(broker.bootstrap, topic, [{"value": b"healthy"}])
    assert limit.kills == 0


def test_refuses_new_groups_but_not_existing_ones(node):
    broker = node(SMALL).start()
    groups = fill_with_groups(broker)
    assert warnings(broker, "groups", "job-1") == ["will soon be", "are"]
    client = Client(broker)
    # These commits also use up the remaining memory below the limit.
    for name in groups[:20]:
        assert codes(client.ask(*commit(name, "read", [0, 10], offset=9, metadata="m" * 4000))) == [0, 0]
    until("the limit", lambda: share(broker) > 1)
    assert client.ask(*requests.join_group(5, groups[0]))["ErrorCode"] == MEMBER_ID_REQUIRED
    assert client.ask(*consumer(groups[1], "read"))["ErrorCode"] == 0
    for request in (requests.join_group(5, "new"), consumer("new", "read"), commit("new", "read", [0])):
        assert codes(client.ask(*request)) == [LOAD_IN_PROGRESS]
    assert client.ask(*init("new"))["ErrorCode"] == 0, "transactional ids have not caused the shortage"

    broker.kill()
    until_loaded(broker.start())
    assert share(broker) > 1, "loading is never refused, and counts"
    waiting = rdkafka.consumer(broker.bootstrap, "new")
    waiting.subscribe(["read"])
    refused = lambda: re.search('New groups of client "rdkafka" .* are refused', broker.log)
    until("the refusal of librdkafka", lambda: waiting.poll(0.1) is None and refused())
    delete(broker, groups[2:])
    until("the assignment", lambda: waiting.poll(0.1) is None and waiting.assignment())
    waiting.close()


def test_refuses_only_new_transactional_ids(node):
    broker = node(SMALL).start()
    until_loaded(broker)
    job = Connection(broker, client_id="job-1")
    names = [f"{number:03}" + "n" * 30_000 for number in range(400)]
    errors = [job.ask(*init(name))["ErrorCode"] for name in names]
    assert [error for error, _ in itertools.groupby(errors)] == [0, LOAD_IN_PROGRESS]
    assert 0.99 < share(broker) <= 1
    assert warnings(broker, "transactional ids", "job-1") == ["will soon be", "are"]
    assert job.ask(*init(names[0]))["ProducerEpoch"] == 1


#: A week of requests, scaled down to the smallest budget. A Flink job takes 16 transactional ids each minute from
#: a node with 2 GiB, and a consumer with a random group id starts each minute on a node with 512 MiB.
WEEKS = {
    "transactional-ids": (16 * 7 * 1440 // 32, lambda n: init(f"orders-sink-{n % 16}-{n // 16}")),
    "groups": (7 * 1440 // 8, lambda n: commit(f"preview-{n:036}", "read", range(24))),
}


@pytest.mark.parametrize("kind", WEEKS)
def test_holds_a_week_of_short_lived_clients(node, kind):
    count, request = WEEKS[kind]
    broker = node(SMALL | {"ottla.acks.all.fsync": "never"}).start()
    client = until_loaded(broker)
    client.create("read", 24)
    for number in range(count):
        until("the state", lambda: not any(codes(client.ask(*request(number)))))  # noqa: B023
    assert not re.search("(will soon be|are) refused", broker.log)


def heap(broker: Broker) -> int:
    return int(re.findall(r"RssAnon:\s+(\d+)", Path(f"/proc/{broker.pid}/status").read_text())[0]) << 10


#: For each kind of state: a number of requests, and a request by its number.
STATES = {
    "offsets": (1500, lambda n: commit(f"group-{n}", "read", range(PARTITIONS))),
    "groups": (6000, lambda n: commit(f"group-{n}", "read", [0])),
    "classic": (3000, lambda n: requests.join_group(3, f"g{n}", requests.subscription("read"), 600_000)),
    "consumers": (3000, lambda n: consumer(f"group-{n}", "read")),
    "transactions": (20_000, lambda n: init(f"transactional-id-{n}")),
}


@pytest.mark.long
@pytest.mark.parametrize("kind", STATES)
def test_counts_about_the_memory_that_state_takes(node, kind):
    count, request = STATES[kind]
    lasting = {f"group.consumer.{bound}session.timeout.ms": "600000" for bound in ("", "max.")}
    plain = {"ottla.console.mode": "off", "ottla.acks.all.fsync": "never", "ottla.tail.cache.bytes": "0"}
    broker = node(lasting | plain).start()
    client = until_loaded(broker)
    client.create("read", PARTITIONS)
    before = heap(broker)
    for number in range(count):
        until("the state", lambda: not any(codes(client.ask(*request(number)))))  # noqa: B023
    taken = heap(broker) - before
    until("the count", lambda: 0.7 < used(broker) / taken < 1.5, patience=30)
