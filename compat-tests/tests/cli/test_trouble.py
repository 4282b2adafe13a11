"""`ottla topic produce` and `consume` while the topic or the cluster changes under them."""

import json
import signal
import time

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import NewPartitions

from harness import settings
from harness.cli import Ottla, next_line, running
from harness.clients import rdkafka
from harness.waiting import until


def delete(broker, name: str) -> None:
    admin = rdkafka.admin(broker.bootstrap)
    admin.delete_topics([name])[name].result()
    until("the deletion", lambda: name not in admin.list_topics(timeout=settings.PATIENCE).topics)


def test_stops_producing_when_the_topic_is_deleted(ottla, broker, topic):
    name = topic()
    with running(ottla, "produce", name, "--json", "--format", "%v") as process:
        process.stdin.write(b"first\n")
        until("the first record", lambda: rdkafka.read_all(broker.bootstrap, name))
        delete(broker, name)
        result = json.loads(process.communicate(b"second\n", settings.PATIENCE)[0])
    assert process.returncode == 1 and "has been deleted" in result["error"]
    assert (result["written"], result["unknown"], result["not_written"]) == ([[1, 1]], [], [[2, None]])
    assert name not in rdkafka.admin(broker.bootstrap).list_topics(timeout=settings.PATIENCE).topics


def test_follows_new_partitions_and_fails_when_the_topic_is_recreated(ottla, broker, topic):
    name = topic()
    admin = rdkafka.admin(broker.bootstrap)
    rdkafka.produce(broker.bootstrap, name, [{"value": "old"}])
    with running(ottla, "consume", name, "--follow") as process:
        assert next_line(process) == b"old\n"
        admin.create_partitions([NewPartitions(name, 2)])[name].result()
        until("the new partition", lambda: rdkafka.serves(admin, name, 2))
        rdkafka.produce(broker.bootstrap, name, [{"value": "added", "partition": 1}])
        assert next_line(process) == b"added\n"
        process.send_signal(signal.SIGSTOP)
        delete(broker, name)
        rdkafka.create_topic(broker.bootstrap, name, 2)
        rdkafka.produce(broker.bootstrap, name, [{"value": "new", "partition": 0}] * 3)
        process.send_signal(signal.SIGCONT)
        output, error = process.communicate(timeout=settings.PATIENCE)
    assert (process.returncode, output) == (1, b"") and b"has been deleted" in error


def test_fails_when_records_are_deleted_before_they_are_read(ottla, broker, topic):
    name = topic()
    rdkafka.produce(broker.bootstrap, name, [{"value": "x" * 100_000}] * 30)
    admin = rdkafka.admin(broker.bootstrap)
    with running(ottla, "consume", name) as process:
        # The full pipe holds the command within its first response.
        process.stdout.read(1)
        [deletion] = admin.delete_records([TopicPartition(name, 0, 29)]).values()
        deletion.result()
        error = process.communicate(timeout=settings.PATIENCE)[1]
    assert process.returncode == 1 and b"continues at 29" in error and b"deleted before they could be read" in error
    assert "no longer has offset 5" in ottla.run("topic", "consume", name, "--offset", 5).stderr


@pytest.mark.long
def test_warns_and_continues_when_the_broker_is_down_for_long(new_broker):
    broker = new_broker().start()
    name, ottla = rdkafka.create_topic(broker.bootstrap, "topic"), Ottla(broker.bootstrap)
    with running(ottla, "consume", name, "--follow") as consumer, running(ottla, "produce", name) as producer:
        producer.stdin.write(b"before\n")
        assert next_line(consumer) == b"before\n"
        broker.terminate()
        producer.stdin.write(b"during\n")
        assert b"no answer from" in consumer.stderr.readline()
        # The outage must last longer than the other commands retry.
        time.sleep(15)
        broker.start()
        assert next_line(consumer) == b"during\n"
        assert producer.communicate(timeout=settings.PATIENCE)[0] == b"Wrote 2 records to topic.\n"


@pytest.mark.long
@pytest.mark.timeout(300)
def test_reads_all_records_when_a_quota_delays_them_for_long(new_broker):
    broker = new_broker().start()
    name, ottla = rdkafka.create_topic(broker.bootstrap, "topic"), Ottla(broker.bootstrap)
    rdkafka.produce(broker.bootstrap, name, [{"value": "x" * 100_000}] * 20)
    quota = ("--entity-type", "clients", "--entity-default", "--add-config", "consumer_byte_rate=20000")
    ottla.run("kafka-configs", "--bootstrap-server", broker.bootstrap, "--alter", *quota)
    with running(ottla, "consume", name, "--format", "%o ") as process:
        assert process.communicate(timeout=280)[0].split() == [b"%d" % offset for offset in range(20)]
    assert process.returncode == 0


def test_names_the_cluster_and_the_profile_when_it_asks(broker, topic):
    name, ottla = topic(), Ottla(None)
    ottla.run("profile", "create", "prod", "-b", broker.bootstrap)
    ottla.run("profile", "use", "prod")
    target = f"This changes the cluster at {broker.bootstrap} (profile prod)."
    code, shown = ottla.on_terminal("topic", "delete", name, answers=[("[y/N]", "n")])
    assert code == 1 and shown.index(target) < shown.index("[y/N]")
    assert target in ottla.error("topic", "trim", name, "--all")


@pytest.mark.long
def test_reports_exactly_when_a_leader_hangs_or_is_missing(new_cluster, tmp_path):
    cluster = new_cluster("3").start()
    ottla = Ottla(cluster.bootstrap)
    ottla.run("topic", "create", "triple", "-p", 3, "-r", 3)
    ottla.run("topic", "create", "single", "-p", 3, "-r", 1)
    admin = rdkafka.admin(cluster.bootstrap)
    partitions = admin.list_topics(timeout=settings.PATIENCE).topics["single"].partitions.values()
    [offline] = [partition.id for partition in partitions if partition.leader == 1]
    with running(ottla, "produce", "triple", "--format", "%p %v") as process:
        process.stdin.write(b"0 a\n1 b\n2 c\n")
        until("the first records", lambda: len(rdkafka.read_all(cluster.bootstrap, "triple")) == 3)
        cluster.nodes[1].pause()
        assert process.communicate(b"0 d\n1 e\n2 f\n", 120)[0] == b"Wrote 6 records to triple.\n"
    cluster.nodes[1].kill()
    assert sorted(m.value().decode() for m in rdkafka.read_all(cluster.bootstrap, "triple")) == list("abcdef")
    config = tmp_path / "client.properties"
    config.write_text("delivery.timeout.ms=3000\n")
    result = ottla.json("topic", "produce", "single", "x", "-p", offline, "--command-config", config, code=1)
    assert (result["unknown"], result["not_written"]) == ([], [[1, None]])


@pytest.mark.long
def test_skips_a_paused_broker_and_warns_when_a_change_has_timed_out(new_cluster, tmp_path):
    cluster = new_cluster("1+2").start()
    paused, running_broker = cluster.brokers
    ottla = Ottla(f"{paused.bootstrap},{running_broker.bootstrap}")
    # With these timeouts, a command that waited for the paused broker would outlast the test.
    config = tmp_path / "client.properties"
    keys = ("request.timeout.ms", "socket.connection.setup.timeout.ms", "socket.connection.setup.timeout.max.ms")
    config.write_text("".join(f"{key}=3600000\n" for key in keys))
    paused.pause()
    assert ottla.json("topic", "list", "--command-config", config) == []
    paused.resume()
    [controller] = cluster.controllers
    controller.pause()
    assert "can still take effect" in ottla.error("topic", "create", "late", "-r", 1)
    controller.resume()
