"""librdkafka, Java and franz-go recover from the errors and disconnects that only Ottla causes (docs/client-errors.md).

Each test causes the real fault, waits until each client has met it, and ends it. The same clients must then work again.
"""

import itertools
import json
import re
from collections.abc import Callable, Iterable

import pytest

from harness.checks import harm
from harness.clients import rdkafka, writes
from harness.clients.ordinary import PARTITIONS, Applications
from harness.disks import rot
from harness.disks.client import error_in
from harness.disks.numbers import FIVE_PER_SEGMENT
from harness.disks.watched import HANGS, IS_FULL
from harness.nodes import view
from harness.nodes.cluster import Cluster, Node
from harness.waiting import until
from harness.wire import raw, requests
from harness.wire.connection import Connection, Request

pytestmark = [
    pytest.mark.long,
    pytest.mark.only("ottla", reason="Kafka does not cause these errors"),
    pytest.mark.timeout(600),
]

TOPIC = "t"
BROKER_LOGGERS = 8
COORDINATOR_LOAD_IN_PROGRESS, NOT_ENOUGH_REPLICAS = 14, 19
#: The default client ids of the three clients.
CLIENT_IDS = ["rdkafka", "(producer|consumer)-.*", "kgo"]
#: A fault may outlast a client's timeout, and only idempotent producers promise to write each record once.
TOLERATED = re.compile(r".* errors|(.*-consumer|librdkafka-producer|librdkafka-acks-1) duplicates")


def start(cluster: Cluster, config: dict[str, str] | None = None) -> Node:
    """Starts the cluster, and returns its first broker. That broker leads all partitions. All log their requests."""
    replicas = [node.number for node in cluster.start().brokers]
    for topic in ("__consumer_offsets", "__transaction_state"):
        writes.create(cluster, topic, [replicas], {"cleanup.policy": "compact"})
    writes.create(cluster, TOPIC, [replicas] * PARTITIONS, config)
    for node in cluster.brokers:
        log_requests(node)
    return cluster.brokers[0]


def log_requests(node: Node) -> None:
    view.configure(node, BROKER_LOGGERS, str(node.number), {"kafka.request.logger": "DEBUG"})


def new(new_cluster, layout: str, overrides: dict[str, str] | None = None, **options) -> Cluster:
    single = {"offsets.topic.num.partitions": "1", "transaction.state.log.num.partitions": "1"}
    return new_cluster(layout, overrides=single | (overrides or {}), **options)


def until_answered(node: Node, *apis: str) -> None:
    """Waits until the node has answered two more requests of each API from each client."""
    since = len(node.log)

    def is_answered() -> bool:
        lines = re.findall(r"Completed request:({.*}) ", node.log[since:])
        headers = [json.loads(line)["requestHeader"] for line in lines]
        senders = lambda api: [one["clientId"] for one in headers if one["requestApiKeyName"] == api]
        return all(sum(bool(re.match(id, one)) for one in senders(api)) >= 2 for api in apis for id in CLIENT_IDS)

    until(f"responses to {apis} for each client", is_answered)


def assert_recovered(cluster: Cluster, applications: Applications, may_lose: Iterable[str] = ()) -> None:
    """Fails unless all applications work, no record is lost, and no idempotent producer has written one twice."""
    applications.until_working()
    applications.stop()
    rdkafka.until_stable(cluster.bootstrap, TOPIC, PARTITIONS)
    stored = rdkafka.values(cluster.bootstrap, TOPIC, PARTITIONS)
    [counts] = harm.count(applications.reports, list(stored.values())).values()
    print(counts, set(applications.errors()))
    assert {name for name in counts if not TOLERATED.fullmatch(name)} <= {f"{name} lost" for name in may_lose}


def write_old_records(node: Node, count: int) -> None:
    """Writes batches of one record to the first partition. Five of them fill a small segment."""
    with Connection(node) as connection:
        for number in range(count):
            assert raw.produce_v8(connection, TOPIC, raw.build_batch([b"old 0 %0194d" % number]))[0] == 0


@pytest.mark.root("mounts a file system")
def test_clients_recover_when_a_full_disk_has_room_again(new_cluster, slow_disk):
    cluster = new(new_cluster, "1+1")
    disk = slow_disk(cluster.brokers[0], megabytes=128)
    node = start(cluster)
    with Applications(cluster.bootstrap, TOPIC) as applications:
        applications.until_working()
        with disk.filled():
            until("the full disk", lambda: IS_FULL in node.log)
            until_answered(node, "PRODUCE")
        assert_recovered(cluster, applications)


@pytest.mark.root("mounts a file system")
@pytest.mark.parametrize("layout", ["1+1", "1+3"], ids=["only-replica", "failover"])
def test_clients_recover_when_a_disk_hangs(new_cluster, slow_disk, layout):
    cluster = new(new_cluster, layout)
    disk = slow_disk(cluster.brokers[0])
    node = start(cluster)
    with Applications(cluster.bootstrap, TOPIC) as applications:
        applications.until_working()
        with disk.frozen():
            until("the hung disk", lambda: HANGS in node.log)
            if len(cluster.brokers) > 1:
                until_answered(cluster.brokers[1], "PRODUCE")
            else:
                until_answered(node, "FETCH")
        assert_recovered(cluster, applications)


def test_clients_recover_when_a_damaged_segment_is_restored(new_cluster):
    cluster = new(new_cluster, "1+1", rot.COLD)
    node = start(cluster)
    write_old_records(node, 3)
    damaged = rot.spots(*node.segments(TOPIC))[1]
    damaged.flip("value")
    with Applications(cluster.bootstrap, TOPIC) as applications:
        until("the damage", lambda: "has no healthy copy" in node.log)
        until_answered(node, "FETCH")
        node.terminate()
        damaged.flip("value")
        node.start()
        assert_recovered(cluster, applications)


def test_clients_recover_when_a_lost_segment_is_restored(new_cluster):
    cluster = new(new_cluster, "1+1")
    node = start(cluster, FIVE_PER_SEGMENT)
    write_old_records(node, 18)
    view.configure(node, view.TOPIC_CONFIGS, TOPIC, dict.fromkeys(FIVE_PER_SEGMENT))
    node.terminate()
    lost = node.segments(TOPIC)[1]
    backup = lost.read_bytes()
    lost.unlink()
    log_requests(node.start())
    until("the offline partition", lambda: view.partitions_by(node, TOPIC)[0].leader < 0)
    with Applications(cluster.bootstrap, TOPIC) as applications:
        until_answered(node, "PRODUCE", "FETCH")
        node.terminate()
        lost.write_bytes(backup)
        node.start()
        assert_recovered(cluster, applications)


@pytest.mark.root("each node has its own network namespace")
def test_clients_recover_when_their_broker_is_cut_off(new_cluster):
    cluster = new(new_cluster, "1+3", hosts="ipv4")
    node = start(cluster)
    with Applications(cluster.bootstrap, TOPIC) as applications:
        applications.until_working()
        cluster.network.isolate(node.number)
        until("the broker to step aside", lambda: "steps aside" in node.log)
        applications.until_working()
        cluster.network.heal()
        # The next leader lacks the records that the old one has acknowledged alone.
        assert_recovered(cluster, applications, may_lose=["librdkafka-acks-1"])


def fill(connection: Connection, refusal: int, request: Callable[[int], Request]) -> int:
    """Sends numbered requests until the broker refuses one with this error. Returns the number of requests."""
    for first in itertools.count(0, 100):
        connection.send(*map(request, range(first, first + 100)))
        if refusal in [error_in(connection.response()) for _ in range(100)]:
            return first + 100


def test_clients_recover_when_memory_is_free_again(new_cluster):
    cluster = new(new_cluster, "1+1", {"ottla.memory.bytes": str(64 << 20)})
    node = start(cluster)
    long_text = "x" * 4000

    def commit(number: int) -> Request:
        return requests.offset_commit(7, f"old-{number}", TOPIC, 0, metadata=long_text)

    def init(number: int, prefix: str = long_text) -> Request:
        return Request("InitProducerId", 1, {"TransactionalId": f"{prefix}{number}", "TransactionTimeoutMs": 1000})

    def produce(number: int) -> Request:
        batch = raw.build_batch([b"old 0 %d" % number], producer_id=(1 << 40) + number, epoch=0, sequence=0)
        return requests.produce(8, TOPIC, batch, Acks=1)

    with Connection(node) as connection:
        until("the group coordinator", lambda: error_in(connection.ask(*commit(0))) == 0)
        until("the transaction coordinator", lambda: error_in(connection.ask(*init(0))) == 0)
        groups = fill(connection, COORDINATOR_LOAD_IN_PROGRESS, commit)
        fill(connection, COORDINATOR_LOAD_IN_PROGRESS, init)
        fill(connection, COORDINATOR_LOAD_IN_PROGRESS, lambda number: init(number, "short"))
        fill(connection, NOT_ENOUGH_REPLICAS, produce)
        with Applications(cluster.bootstrap, TOPIC) as applications:
            until_answered(node, "JOIN_GROUP", "INIT_PRODUCER_ID", "PRODUCE")
            working = {one.application for one in applications.reports if one.kind != "error"}
            assert all(name.endswith(("-producer", "-acks-1")) for name in working), working
            connection.ask("DeleteGroups", 1, {"GroupsNames": [f"old-{number}" for number in range(groups)]})
            assert_recovered(cluster, applications)
