"""Producer ids, groups, offsets and transactional ids stay within their parts of the memory budget."""

import itertools
import re
from collections import Counter
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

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
NUMBERS = itertools.count()


@pytest.fixture
def node(new_broker):
    """Creates a broker with metrics and small internal topics, without a start."""

    def make(more: dict[str, str]) -> Broker:
        few = {"offsets.topic.num.partitions": "2", "transaction.state.log.num.partitions": "2"}
        return new_broker({"ottla.http.address": f"127.0.0.1:{free_port()}"} | few | more)

    return make


def used(broker: Broker, part: str) -> float:
    return metrics.of(broker)[sample("ottla_memory_used_bytes", part=part)]


def share(broker: Broker, part: str) -> float:
    """Returns the used share of a part of the budget."""
    return used(broker, part) / metrics.of(broker)[sample("ottla_memory_limit_bytes", part=part)]


def warnings(broker: Broker, state: str, client: str) -> list[str]:
    """Returns the verdicts of the warnings that name a client, without repetitions."""
    pattern = f'New {state} of client "{client}" of "User:ANONYMOUS" at 127.0.0.1:\\d+ (will soon be|are) refused'
    found = re.findall(pattern, broker.log)
    assert len(found) < 20, "warnings are limited"
    return list(dict.fromkeys(found))


def batch(producer: int, sequence: int = 0) -> bytes:
    return build_batch([b"x"], producer_id=FIRST_ID + producer, epoch=0, sequence=sequence)


def flood(connection: Connection, topic: str, producers: range) -> Counter[int]:
    """Writes one batch of each producer, and counts the error codes."""
    errors: Counter[int] = Counter()
    for first in producers[::PARTITIONS]:
        data = [{"Index": index, "Records": batch(first + index)} for index in range(PARTITIONS)]
        body = {"Acks": 1, "TimeoutMs": 30_000, "TopicData": [{"Name": topic, "PartitionData": data}]}
        [answer] = connection.ask("Produce", 8, body)["Responses"]
        errors.update(partition["ErrorCode"] for partition in answer["PartitionResponses"])
    return errors


def refusals(broker: Broker) -> float:
    key = sample("kafka_network_requestmetrics_errors_total", request="Produce", error="NOT_ENOUGH_REPLICAS")
    return metrics.of(broker)[key]


def test_refuses_only_new_producers_of_the_flooding_client(node):
    broker = node(SMALL).start()
    flooded = rdkafka.create_topic(broker.bootstrap, "flooded", PARTITIONS)
    topic = rdkafka.create_topic(broker.bootstrap, "other")
    connection = Connection(broker, client_id="job-1")
    errors = flood(connection, flooded, range(44_000))
    assert set(errors) == {0, NOT_ENOUGH_REPLICAS} and errors[NOT_ENOUGH_REPLICAS] > 2500
    assert 0.74 < share(broker, "producers") <= 0.75
    assert warnings(broker, "producer ids", "job-1") == ["will soon be", "are"]
    assert produce_v8(connection, flooded, batch(0)) == (0, 0), "a retry is still known"
    assert produce_v8(connection, flooded, batch(0, 1))[0] == 0, "a known producer goes on"
    rdkafka.produce(broker.bootstrap, topic, [{"value": b"healthy"}])

    late = Connection(broker, client_id="job-2")
    assert produce_v8(late, topic, batch(-1))[0] == NOT_ENOUGH_REPLICAS
    before, values = refusals(broker), [f"value {number}" for number in range(10)]
    waiting = rdkafka.producer(broker.bootstrap, client_id="job-3", batch_num_messages=1)
    for value in values:
        waiting.produce(topic, value)
    until("retries of librdkafka", lambda: refusals(broker) > before + len(values))
    Client(broker).drop(flooded)
    until("free memory", lambda: share(broker, "producers") < 0.1)
    assert waiting.flush(60) == 0
    assert rdkafka.values(broker.bootstrap, topic, 1) == {0: ["healthy", *values]}
    assert produce_v8(late, topic, batch(-1, 1))[0] == NOT_ENOUGH_REPLICAS, "the first batch would be lost"
    assert [produce_v8(late, topic, batch(-1, sequence))[0] for sequence in (0, 1)] == [0, 0]


@pytest.mark.long
def test_java_retries_until_idle_producers_have_expired(node, tools):
    broker = node(SMALL).start()
    flooded = rdkafka.create_topic(broker.bootstrap, "flooded", PARTITIONS)
    topic = rdkafka.create_topic(broker.bootstrap, "other")
    assert flood(Connection(broker, client_id="job-1"), flooded, range(42_000))[NOT_ENOUGH_REPLICAS]
    before = refusals(broker)
    settings = ["acks=all", "enable.idempotence=true", "client.id=job-2", "retries=1000000"]
    arguments = ["--bootstrap-server", broker.bootstrap, "--topic", topic]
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
    assert rdkafka.values(broker.bootstrap, topic, 1) == {0: ["a", "b"]}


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


def test_refuses_only_new_groups_members_and_offsets(node):
    broker = node(SMALL).start()
    client = until_loaded(broker)
    topic, job = client.create("read", 11), Connection(broker, client_id="job-1")
    big = {"metadata": "m" * 4000}
    count = next(n for n in range(1000) if any(codes(job.ask(*commit(f"g{n}", topic, range(10), **big)))))
    assert 0.7 < share(broker, "groups") < 0.77
    # Smaller offsets fill the gap.
    until("the limit", lambda: codes(job.ask(*commit(f"small{next(NUMBERS)}", topic, [0]))) == [LOAD_IN_PROGRESS])
    assert codes(job.ask(*commit("g0", topic, [0, 10], offset=9, **big))) == [0, LOAD_IN_PROGRESS]
    assert Group(client, "g0", {}).offsets() == {(topic, index): 1 for index in range(10)} | {(topic, 0): 9}
    for request in (requests.join_group(5, "new"), consumer("new", topic)):
        assert job.ask(*request)["ErrorCode"] == LOAD_IN_PROGRESS
    assert warnings(broker, "groups, members and offsets", "job-1") == ["will soon be", "are"]
    assert client.ask(*requests.join_group(5, "classic"))["ErrorCode"] == MEMBER_ID_REQUIRED
    assert client.ask(*consumer("modern", topic))["ErrorCode"] == 0

    broker.kill()
    client = until_loaded(broker.start())
    assert 0.7 < share(broker, "groups") < 0.8, "loading is never refused, and counts"
    for number in range(count):
        assert Group(client, f"g{number}", {}).delete() == 0
    until("free memory", lambda: share(broker, "groups") < 0.1)


def test_refuses_only_new_transactional_ids(node):
    broker = node(SMALL).start()
    client, job = until_loaded(broker), Connection(broker, client_id="job-1")
    names = [f"{number:03}" + "n" * 20_000 for number in range(100)]
    errors = [job.ask(*init(name))["ErrorCode"] for name in names]
    assert [error for error, _ in itertools.groupby(errors)] == [0, LOAD_IN_PROGRESS]
    assert 0.7 < share(broker, "transactions") <= 0.75
    assert warnings(broker, "transactional ids", "job-1") == ["will soon be", "are"]
    assert job.ask(*init(names[0]))["ProducerEpoch"] == 1
    assert client.ask(*init(names[-1]))["ErrorCode"] == 0


def heap(broker: Broker) -> int:
    return int(re.findall(r"RssAnon:\s+(\d+)", Path(f"/proc/{broker.pid}/status").read_text())[0]) << 10


#: For each kind of state: its part of the budget, a number of requests, and a request by its number.
STATES = {
    "offsets": ("groups", 1500, lambda n: commit(f"group-{n}", "read", range(PARTITIONS))),
    "groups": ("groups", 6000, lambda n: commit(f"group-{n}", "read", [0])),
    "classic": ("groups", 3000, lambda n: requests.join_group(3, f"g{n}", requests.subscription("read"), 600_000)),
    "consumers": ("groups", 3000, lambda n: consumer(f"group-{n}", "read")),
    "transactions": ("transactions", 20_000, lambda n: init(f"transactional-id-{n}")),
}


@pytest.mark.long
@pytest.mark.parametrize("kind", STATES)
def test_counts_about_the_memory_that_state_takes(node, kind):
    part, count, request = STATES[kind]
    lasting = {f"group.consumer.{bound}session.timeout.ms": "600000" for bound in ("", "max.")}
    plain = {"ottla.console.mode": "off", "ottla.acks.all.fsync": "never", "ottla.tail.cache.bytes": "0"}
    broker = node(lasting | plain).start()
    client = until_loaded(broker)
    client.create("read", PARTITIONS)
    before = heap(broker)
    for number in range(count):
        until("the state", lambda: not any(codes(client.ask(*request(number)))))  # noqa: B023
    taken = heap(broker) - before
    until("the count", lambda: 0.7 < used(broker, part) / taken < 1.5, patience=30)
