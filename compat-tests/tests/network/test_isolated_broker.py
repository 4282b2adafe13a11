"""A broker that is isolated from its cluster stops its jobs, and sends its clients to other brokers (ADR 0048)."""

import subprocess
import time
from contextlib import closing

import pytest
from confluent_kafka import Consumer, Producer

from harness import balancing, settings, tiering
from harness.checks import metrics
from harness.clients import writes
from harness.clients.steady import Steady
from harness.nodes import view
from harness.nodes.cluster import Cluster, Node
from harness.nodes.mixed import KAFKA_NEW, RELEASE, version
from harness.waiting import until
from harness.wire import raw, requests
from harness.wire.connection import Connection, Request

pytestmark = [
    pytest.mark.only("ottla", reason="a Kafka broker continues with its old metadata"),
    pytest.mark.root("each node has its own network namespace"),
]

BACKUP_TIME = "ottla_backup_timestamp_seconds"
SESSION_SECONDS = 3
QUICK = {
    "broker.session.timeout.ms": str(SESSION_SECONDS * 1000),
    "broker.heartbeat.interval.ms": "300",
    "offsets.topic.num.partitions": "3",
    "group.initial.rebalance.delay.ms": "0",
}


def start(new_cluster, layout: str, overrides: dict[str, str] | None = None, **options) -> Cluster:
    """Starts a cluster with the topic t. Each of the first three brokers leads one partition."""
    cluster = new_cluster(layout, hosts="ipv4", overrides=QUICK | (overrides or {}), **options).start()
    ids = [node.number for node in cluster.brokers[:3]]
    writes.create(cluster, "t", [ids[at:] + ids[:at] for at in range(len(ids))])
    return cluster


def is_ready(node: Node) -> bool:
    return node.page("/health/ready")[0] == 200


def gauge(node: Node, name: str) -> float | None:
    return metrics.parse(node.page("/metrics?detail=broker")[1]).get(metrics.sample(name))


def until_self_fenced(*nodes: Node) -> None:
    until("the brokers to fence itself", lambda: all(node.page("/health/ready")[0] == 503 for node in nodes))


def outlast_session() -> None:
    time.sleep(2.5 * SESSION_SECONDS)


def until_flowing(producer: Producer, consumer: Consumer, value: bytes) -> None:
    """Writes the value until the consumer has read it from each partition. Then commits."""
    partitions = set()

    def flows() -> bool:
        for partition in range(3):
            producer.produce("t", value, partition=partition)
        partitions.update(one.partition() for one in consumer.consume(1000, 0.1) if one.value() == value)
        return len(partitions) == 3

    until(f"{value} in all partitions", flows)
    assert not any(one.error for one in consumer.commit(asynchronous=False))


@pytest.mark.parametrize("fault", ["drop", pytest.param("reject", marks=pytest.mark.long)])
def test_sends_librdkafka_elsewhere_when_isolated(new_cluster, fault):
    cluster = start(new_cluster, "3")
    victim = cluster.nodes[until("a coordinator", lambda: view.coordinator(cluster, "g"))]
    led = victim.number - 1
    # The clients have default timeouts, and begin with the victim as their source of metadata.
    config = {"bootstrap.servers": victim.bootstrap, "log_level": 0}
    producer = Producer(config)
    group = {"group.id": "g", "enable.auto.commit": False}
    with closing(Consumer(config | group)) as consumer, Connection(victim) as parked:
        consumer.subscribe(["t"])
        until_flowing(producer, consumer, b"before")
        for other in set(cluster.nodes) - {victim.number}:
            getattr(cluster.network, fault)(other, victim.number)
            getattr(cluster.network, fault)(victim.number, other)
        parked.send(requests.produce(8, "t", raw.build_batch([b"parked"]), led, Acks=-1, TimeoutMs=600_000))
        until_self_fenced(victim)
        assert parked.receive() is None
        # franz-go retries after a reset, but fails its records if a new connection is closed gracefully.
        with Connection(victim) as fresh, pytest.raises(ConnectionResetError):
            fresh.send(Request("ApiVersions", 0))
            fresh.socket.recv(1)
        assert not writes.accepts(victim, "t", led, acks=1)
        until_flowing(producer, consumer, b"during")
        cluster.network.heal()
        view.until_whole(cluster, "t", 3)
        assert is_ready(victim)
        until_flowing(producer, consumer, b"after")
    assert (victim.log.count("has fenced itself"), victim.log.count("serves clients again")) == (1, 1)


@pytest.mark.long
def test_sends_java_clients_elsewhere_when_isolated(new_cluster, tmp_path):
    cluster = start(new_cluster, "3")
    with Steady(cluster.bootstrap, "t", 3, tmp_path) as load:
        # Each broker is isolated in turn, which affects the coordinators and each client's source of metadata.
        for victim in cluster.brokers:
            load.until_flowing()
            cluster.network.isolate(victim.number)
            until_self_fenced(victim)
            load.until_flowing(auto=True)
            print(load.waits())
            cluster.network.heal()
            view.until_whole(cluster, "t", 3)
        load.finish()


def test_ends_its_jobs_when_it_loses_the_controllers(new_cluster):
    jobs = {"ottla.balance.enable": "true", "ottla.balance.interval.ms": "600000"}
    cluster = start(new_cluster, "1+3", jobs)
    victim, heir, _ = cluster.brokers

    def balancers() -> list[Node]:
        return [node for node in cluster.brokers if gauge(node, "ottla_balancer_active")]

    until("the first balancer", lambda: balancers() == [victim])
    cluster.network.cut(1, victim.number)
    until("only the second balancer", lambda: balancers() == [heir])
    until_self_fenced(victim)
    assert "shows it as fenced" in victim.log
    cluster.network.heal()
    until("the return", lambda: is_ready(victim) and balancers() == [victim])


@pytest.mark.long
def test_writes_no_backup_when_its_session_is_over(new_cluster, tmp_path):
    store = tiering.properties(tmp_path / "store") | {"ottla.remote.backup.interval.ms": "1000"}
    cluster = start(new_cluster, "1+3", store)
    writes.create(cluster, "tiered", [[2, 3, 4]], {"remote.storage.enable": "true"})
    victim = cluster.brokers[0]
    until("a backup", lambda: gauge(victim, BACKUP_TIME))
    # Without a quorum the leaders do not change, so only the expiry of the session can stop the backups.
    cluster.network.isolate(1)
    outlast_session()
    last = gauge(victim, BACKUP_TIME)
    outlast_session()
    assert gauge(victim, BACKUP_TIME) == last
    cluster.network.heal()
    until("the next backup", lambda: gauge(victim, BACKUP_TIME) > last)


@pytest.mark.long
@pytest.mark.parametrize("secure", [False, True])
def test_goes_on_without_quorum_when_brokers_are_connected(new_cluster, secure):
    cluster = start(new_cluster, "1+3", secure=secure)

    def until_writable() -> None:
        for index in range(3):
            until(f"a write to partition {index}", lambda index=index: writes.working_leader(cluster, "t", index))

    cluster.nodes[1].vanish()
    outlast_session()
    until_writable()
    assert not any("has fenced itself" in node.log for node in cluster.brokers)
    # Brokers that have all fenced themselves find each other again.
    for node in cluster.brokers:
        cluster.network.isolate(node.number)
    until_self_fenced(*cluster.brokers)
    cluster.network.heal()
    until_writable()


@pytest.mark.long
def test_fences_itself_when_two_brokers_are_the_minority(new_cluster):
    cluster = start(new_cluster, "1+5")
    cluster.network.split([2, 3], [1, 4, 5, 6])
    until_self_fenced(*cluster.brokers[:2])
    assert all(is_ready(node) for node in cluster.brokers[2:])


@pytest.mark.long
@pytest.mark.heavy
def test_fences_itself_when_kafka_shows_it_as_fenced(new_cluster):
    kinds = dict.fromkeys((1, 2), ("kafka", version(KAFKA_NEW)))
    cluster = start(new_cluster, "1+2", {"broker.session.timeout.ms": "9000"}, kinds=kinds, release=RELEASE)
    victim = cluster.nodes[3]
    cluster.network.cut(1, victim.number)
    until_self_fenced(victim)
    assert "the metadata of broker 2 shows it as fenced" in victim.log
    cluster.network.heal()
    view.until_whole(cluster, "t", 2)


@pytest.mark.long
def test_fences_itself_when_it_wakes_beside_its_successor(new_cluster):
    cluster = start(new_cluster, "1+3")
    old = cluster.nodes[2]
    old.pause()
    new = cluster.successor(old)
    new.start()
    view.until_whole(cluster, "t", 3)
    old.resume()
    until("the old process to fence itself", lambda: "has fenced itself" in old.log)
    assert is_ready(new)


@pytest.mark.long
def test_answers_operators_when_it_has_fenced_itself(new_cluster):
    cluster = start(new_cluster, "3")
    victim = cluster.nodes[1]
    cluster.network.isolate(victim.number)
    until_self_fenced(victim)
    assert (victim.page("/health/live")[0], gauge(victim, "ottla_broker_self_fenced")) == (200, 1)
    tool = [settings.OTTLA_BIN, "kafka-topics", "--list", "--bootstrap-server", victim.bootstrap]
    assert subprocess.check_output(tool, text=True, timeout=settings.PATIENCE).split() == ["t"]
    # The tools' own client moves on when the broker refuses its records.
    tool[1:3] = ["kafka-console-consumer", "--topic", "t", "--partition", "0", "--offset", "0", "--max-messages", "1"]
    until("a new leader", lambda: writes.working_leader(cluster, "t", 0))
    assert subprocess.check_output(tool, text=True, timeout=settings.PATIENCE) == "probe\n"
    status = balancing.run(victim, "status", "--json").json
    assert status["quorum"]["leader"] != victim.number and "fenced" in [one["kind"] for one in status["findings"]]
    tool[1:-2] = ["kafka-topics", "--describe", "--topic", "t"]
    described = subprocess.check_output(tool, text=True, timeout=settings.PATIENCE)
    assert described.count("Leader: ") == 3 and "Leader: 1" not in described


@pytest.mark.long
@pytest.mark.parametrize("layout", ["1+1", "1+3"])
def test_goes_on_when_it_is_the_last_survivor(new_cluster, layout):
    cluster = start(new_cluster, layout)
    survivor = cluster.brokers[0]
    # The controller dies first, so it fences no broker.
    for node in [cluster.nodes[1], *cluster.brokers[1:]]:
        node.kill()
    outlast_session()
    assert is_ready(survivor) and writes.accepts(survivor, "t", 0, acks=1)


@pytest.mark.long
def test_goes_on_when_addresses_of_killed_brokers_vanish(new_cluster):
    cluster = start(new_cluster, "1+2")
    survivor, other = cluster.brokers
    cluster.nodes[1].kill()
    other.kill()
    until("the refusal", lambda: f"Cannot reach broker {other.number}" in survivor.log)
    cluster.network.isolate(other.machine)
    outlast_session()
    assert is_ready(survivor) and writes.accepts(survivor, "t", 0, acks=1)


@pytest.mark.long
def test_goes_on_when_the_others_stop_with_tls(new_cluster):
    cluster = start(new_cluster, "1+2", secure=True)
    cluster.nodes[1].kill()
    cluster.nodes[3].terminate()
    outlast_session()
    assert is_ready(cluster.nodes[2])
