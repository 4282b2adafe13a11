"""Apache Kafka as the source, and as the successor of a destination."""

import pytest

from harness import mirroring, tiering
from harness.clients import rdkafka, writes
from harness.clients.applications import WordCount, program
from harness.mirroring import (
    Mirror,
    commit,
    committed,
    filled,
    log_of,
    producer_id,
    until_committed,
    until_copied,
    write,
)
from harness.nodes import kafka3
from harness.ports import free_port
from harness.waiting import until
from harness.wire import requests, transactional
from harness.wire.groups import Client, hand_over

pytestmark = [
    pytest.mark.only("ottla", reason="no release of Kafka has mirrors"),
    pytest.mark.long,
    pytest.mark.heavy,
    pytest.mark.timeout(600),
]


@pytest.fixture
def brokers(new_broker):
    """Kafka as the source, and Ottla as the destination."""
    return mirroring.started(
        *(new_broker(mirroring.SMALL | kafka3.PATIENT, target=kind) for kind in ("kafka", "ottla"))
    )


@pytest.fixture(params=["2.1.1", *(pytest.param(it, marks=pytest.mark.explore) for it in ("2.4.1", "2.7.2"))])
def old_kafka(request, new_broker, tmp_path):
    """A broker with ZooKeeper, and without topic ids."""
    port = free_port()
    broker = new_broker(target="kafka")
    broker.version = kafka3.installed(request.param)
    broker.properties = {key: value for key, value in broker.properties.items() if key != "process.roles"}
    broker.properties |= mirroring.SMALL | {
        "broker.id": "1",
        "listeners": f"PLAINTEXT://{broker.bootstrap}",
        "zookeeper.connect": f"127.0.0.1:{port}",
        "zookeeper.session.timeout.ms": "60000",
    }
    broker.write_config()
    values = {"clientPortAddress": "127.0.0.1", "clientPort": port, "dataDir": tmp_path, "admin.enableServer": "false"}
    file = mirroring.write_properties(tmp_path / "zookeeper.properties", values)
    with program(broker.version, tmp_path / "zookeeper.log", "org.apache.zookeeper.server.ZooKeeperServerMain", file):
        broker.spawn()
        until("the start of Kafka", lambda: "[KafkaServer id=1] started" in broker.log)
        yield broker


def test_counts_exactly_when_streams_moves_from_kafka(brokers, tmp_path):
    source, destination = brokers
    words = WordCount(source, "words", tmp_path)
    mirror = Mirror(source, destination).create()
    words.feed(1000)
    with words.instance(name="before"):
        words.until_counted(100)
    words.feed(200)
    mirror.run("--stop", "--drain")
    source.kill()

    words.broker = destination
    words.feed(200)
    with words.instance(name="after"):
        words.until_counted(words.lines)
    words.check()

    mirror.run("--delete")
    hand_over(destination, Client(destination), "kafka")
    words.feed(200)
    with words.instance(name="back"):
        words.until_counted(words.lines)
    words.check()


def test_continues_when_a_java_consumer_moves_from_kafka(brokers, new_member):
    source, destination = brokers
    filled(source, "orders")
    mirror = Mirror(source, destination).create()
    before = new_member(source.bootstrap, "readers", "orders", "java")
    until_committed(source, "readers", "orders", 10)
    before.leave()
    tiering.fill(source, "orders", 10)
    mirror.run("--stop", "--drain")
    assert log_of(destination, "orders") == log_of(source, "orders")

    after = new_member(destination.bootstrap, "readers", "orders", "java", auto_offset_reset="none")
    until_committed(destination, "readers", "orders", tiering.fill(destination, "orders", 10))
    until("the records", lambda: len(after.seen()) >= 20)
    assert before.seen() + after.seen() == [tiering.value(at).decode() for at in range(30)]


@pytest.mark.parametrize("is_killed", [False, True], ids=["stopped", "killed"])
def test_starts_kafka_when_the_cutover_has_aborted_a_transaction(pair, is_killed):
    source, destination = pair(destination=kafka3.PATIENT)
    commit(source, "readers", filled(source, "orders"), 7, "copied")
    mirror = Mirror(source, destination).create()
    until_committed(destination, "readers", "orders", 7, "copied")
    copied = producer_id(source)
    assert write(source, "orders", b"old", producer_id=copied, epoch=0, sequence=0)[0] == 0
    unfinished = producer_id(source)
    tiering.History(source, "orders").write(unfinished)
    until_copied(source, destination, "orders")
    mirror.run("--stop")
    mirror.run("--delete")
    assert write(destination, "orders")[0] == 0
    copy = log_of(destination, "orders")
    marker, _ = copy[len(log_of(source, "orders")) :]
    assert marker.producer_id == unfinished

    client = Client(destination)
    if is_killed:
        destination.kill()
    hand_over(destination, client, "kafka")
    assert log_of(destination, "orders") == copy
    until_committed(destination, "readers", "orders", 7, "copied")
    # Although Ottla has issued no id, Kafka does not count from 0, as a source may have done.
    producer = producer_id(destination)
    assert producer not in (copied, unfinished) and producer >= 1 << 40
    assert write(destination, "orders", producer_id=producer, epoch=0, sequence=0)[0] == 0
    assert [value for _, value in tiering.consume(destination, "orders")[10:]] == [b"old", b"new", b"new"]
    # The topic still has the hidden config that its cutover set.
    tiering.configure(destination, "orders", {"retention.ms": "-1"})


def test_starts_kafka_when_a_topic_was_set_aside(pair):
    source, destination = pair(destination=kafka3.PATIENT)
    tiering.fill(destination, filled(destination, "orders", 0), 15, size=50)
    commit(destination, "readers", "orders", 15)
    commit(source, "readers", filled(source, "orders"), 7, "copied")
    mirror = Mirror(source, destination).create()
    mirror.run("--start", "--topics", "orders", code=mirroring.NEEDS_ATTENTION)
    mirror.run("--recover")
    mirror.run("--stop", "--drain")
    mirror.run("--delete")
    assert write(destination, "orders") == (0, 10)
    copy = log_of(destination, "orders")
    assert copy[:-1] == log_of(source, "orders")
    [stray] = destination.data.glob("orders-0.*-stray/*.log")
    kept = stray.read_bytes()

    hand_over(destination, Client(destination), "kafka")
    assert log_of(destination, "orders") == copy
    until_committed(destination, "readers", "orders", 7, "copied")
    assert write(destination, "orders") == (0, 11)
    # The topic still has the hidden config that names its predecessor.
    tiering.configure(destination, "orders", {"retention.ms": "-1"})
    assert kept and stray.read_bytes() == kept


def test_moves_a_cluster_when_the_source_has_zookeeper(old_kafka, new_broker):
    source, destination = old_kafka, new_broker(mirroring.SMALL).start()
    for topic in ("orders", "recreated"):
        rdkafka.create_topic(source.bootstrap, topic)
        rdkafka.produce(source.bootstrap, topic, [{"value": "old" * 100}] * 10, compression_type="zstd")
    mirror = Mirror(source, destination).create()
    producer = transactional.Client(source, "writer")
    for value in (b"aborted", b"committed"):
        assert producer.add("orders") == 0
        # Kafka 2.1 has no later version.
        request = requests.produce(7, "orders", producer.batch(value), TransactionalId="writer")
        assert requests.only_partition(producer.connection.ask(*request), "orders")["ErrorCode"] == 0
        assert producer.end(value == b"committed") == 0
    commit(source, "readers", "orders", 7, "copied")
    mirror.run("--stop", "--drain", "--topics", "orders")
    assert log_of(destination, "orders") == log_of(source, "orders")
    assert committed(destination, "readers", "orders") == (7, "copied")
    assert write(destination, "orders") == (0, 14)
    assert tiering.consume(destination, "orders")[10:] == [(12, b"committed"), (14, b"new")]

    # Without topic ids, only the batches show that this is another topic.
    copy = until_copied(source, destination, "recreated")
    admin = rdkafka.admin(source.bootstrap)
    admin.delete_topics(["recreated"])["recreated"].result()
    rdkafka.produce(source.bootstrap, "recreated", [{"value": "other"}] * 20, batch_num_messages=5)
    until("the cause", lambda: "differ from the source's" in mirror.until_failed("recreated"))
    assert log_of(destination, "recreated") == copy


def test_admits_a_kafka_broker_only_when_no_copy_exists(new_broker, new_cluster):
    source = new_broker(mirroring.SMALL).start()
    filled(source, "orders")
    cluster = new_cluster("1").start()
    mirror = Mirror(source, cluster.nodes[1]).create()
    until_copied(source, cluster.nodes[1], "orders")
    kafka = cluster.add(2, "broker", "kafka")
    kafka.begin()
    until("the refusal", lambda: "would write into the mirrored topic orders" in cluster.nodes[1].log)
    mirror.run("--stop")
    kafka.wait_started()
    assert "broker 2 runs Kafka" in mirror.run("--start", "--topics", "orders", code=mirroring.ERROR)


#: The source has two replicas, and the destination only one broker.
DRAIN = ("--stop", "--drain", "--accept", "replicas")


def with_replaced_leader(new_cluster, new_broker, config: dict[str, str]) -> tuple:
    """Isolates the only bootstrap server from its cluster. Returns the mirror, and the old and the new leader."""
    source = new_cluster("1+2", kind="kafka", hosts="ipv4").start()
    old, new = source.brokers
    writes.create(source, "orders", [[old.number, new.number]])
    tiering.fill(old, "orders", 5)
    destination = new_broker(mirroring.SMALL).start()
    mirror = Mirror(old, destination).create(config)
    until_copied(old, destination, "orders")
    source.network.isolate(old.number)
    until("a write to the next leader", lambda: writes.accepts(new, "orders", 0))
    return mirror, old, new


@pytest.mark.root("each node has its own network namespace")
def test_finds_the_next_leader_when_a_replaced_one_answers(new_cluster, new_broker):
    mirror, _, new = with_replaced_leader(new_cluster, new_broker, {})
    until_copied(new, mirror.destination, "orders")
    mirror.run(*DRAIN)


@pytest.mark.root("each node has its own network namespace")
def test_refuses_the_drain_when_a_replaced_leader_answers(new_cluster, new_broker):
    # Within this interval, the mirror does not look for newer metadata at another broker.
    mirror, old, new = with_replaced_leader(new_cluster, new_broker, {"refresh.topics.interval.ms": "600000"})
    assert "brokers disagree" in mirror.run(*DRAIN, "--timeout", "5", code=mirroring.ERROR)
    old.kill()
    mirror.run(*DRAIN)
    assert log_of(mirror.destination, "orders") == log_of(new, "orders")
