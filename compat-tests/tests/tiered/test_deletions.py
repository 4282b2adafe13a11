"""Objects are deleted from the bucket only with proof that they are unneeded, and after a grace period.
`ottla remote` recovers deleted topics."""

import shutil
import subprocess

import pytest

from harness import settings, tiering
from harness.checks import metrics
from harness.disks.client import error_in
from harness.nodes import acls, view
from harness.nodes.mixed import KAFKA_OLD, RELEASE, rearrange, version
from harness.ports import free_port
from harness.waiting import until
from harness.wire.connection import Connection

pytestmark = pytest.mark.only("ottla", reason="Kafka has no grace period")

GRACE = "ottla.remote.delete.grace.ms"
ONE_HOUR = {GRACE: "3600000"}
SWITCHED_OFF = {"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"}
ALL_SEGMENTS = [0, 10, 20]


@pytest.fixture
def node(new_broker, store, tmp_path):
    """A broker that is not started yet. Its metadata has a directory of its own."""
    own = {"ottla.http.address": f"127.0.0.1:{free_port()}", "metadata.log.dir": str(tmp_path / "metadata")}
    return new_broker(tiering.properties(store) | ONE_HOUR | own)


def remote(node, *arguments: str, code: int = 0) -> str:
    """Runs `ottla remote`, checks its exit code, and returns all that it has printed."""
    command = [*node.binary, "remote", *arguments, "-c", str(node.config), "--bootstrap-server", node.bootstrap]
    done = subprocess.run(command, capture_output=True, text=True, timeout=2 * settings.PATIENCE)
    assert done.returncode == code, done
    return done.stdout + done.stderr


def delete(node, topic: str) -> None:
    with Connection(node) as connection:
        assert error_in(connection.ask("DeleteTopics", 3, {"TopicNames": [topic], "TimeoutMs": 30_000})) == 0
    until("the deletion", lambda: not view.partitions_by(node, topic))


def set_grace(node, ms: int) -> None:
    view.configure(node, view.BROKER_CONFIGS, "", {GRACE: str(ms)})


def until_topics(node, state: str, count: int) -> None:
    gauge = metrics.sample(f"ottla_remote_{state}_topics")
    until(f"{count} {state} topics", lambda: metrics.of(node)[gauge] == count)


def until_marked(store, topic: str, expected: list[int]) -> None:
    marked = lambda: [int(file.name[:20]) for file in tiering.objects(store, topic) if file.suffix == ".deleted"]
    until(f"markers at {expected}", lambda: marked() == expected)


def undelete(node, topic: str, end: int, *options: str) -> None:
    remote(node, "undelete", "--topic", topic, *options)
    tiering.until_offset(node, topic, tiering.LATEST, end)
    tiering.check(node, topic, 0, end)


def test_brings_topic_back_when_deleted_by_mistake(node, store):
    topic = tiering.offloaded(node.start(), "orders", {"max.message.bytes": "5000"}, replicas=[[1], [1]])
    assert "no such deleted" in remote(node, "purge", "--topic", topic, "--yes", code=1)
    delete(node, topic)
    until_topics(node, "deleted", 1)
    assert "deleted at" in remote(node, "list")
    tiering.try_create(node, topic, {})
    assert "has a new topic orders" in remote(node, "undelete", "--topic", topic, code=1)
    delete(node, topic)

    undelete(node, topic, 30)
    assert view.config_by(node, view.TOPIC_CONFIGS, topic, "max.message.bytes") == "5000"
    assert len(view.partitions_by(node, topic)) == 2
    set_grace(node, 1)
    tiering.fill(node, topic, 25)
    tiering.until_remote(node, topic, 50)
    until_topics(node, "deleted", 0)
    tiering.check(node, topic, 0, 55)

    delete(node, topic)
    until("the purge", lambda: not tiering.objects(store, topic) and not list(store.glob("ottla-topics/*")))


def test_keeps_expired_segments_until_grace_is_over(node, store):
    topic = tiering.offloaded(node.start(), "orders")
    tiering.delete_records(node, topic, 20)
    until_marked(store, topic, [0, 10])
    tiering.let_tasks_run(node, topic)
    assert tiering.segments(store, topic) == ALL_SEGMENTS
    set_grace(node, 1)
    until_marked(store, topic, [])
    assert tiering.segments(store, topic) == [20]


@pytest.mark.long
def test_keeps_objects_when_clock_of_broker_is_ahead(node, store):
    topics = [tiering.offloaded(node.start(), "expired"), *(tiering.offloaded(node, it) for it in ("off", "gone"))]
    tiering.delete_records(node, "expired", 30)
    tiering.configure(node, "off", SWITCHED_OFF)
    delete(node, "gone")
    until_marked(store, "expired", ALL_SEGMENTS)
    until_marked(store, "off", ALL_SEGMENTS)
    until_topics(node, "deleted", 1)
    node.terminate()
    # Otherwise the active segments seem overdue, and are uploaded.
    node.properties["ottla.remote.copy.max.delay.ms"] = "-1"
    node.write_config()
    ahead = ("FAKETIME=+2d", "NO_FAKE_STAT=1", "FAKETIME_DONT_FAKE_MONOTONIC=1")
    node.prefix = ("env", "LD_PRELOAD=/usr/$LIB/faketime/libfaketimeMT.so.1", *ahead)
    tiering.delete_records(node.start(), tiering.offloaded(node, "witness"), 10)
    until_marked(store, "witness", [0])
    tiering.let_tasks_run(node, "witness")
    assert [tiering.segments(store, topic) for topic in topics] == [ALL_SEGMENTS] * 3
    set_grace(node, 1)
    until("the end of the grace period", lambda: not any(tiering.objects(store, topic) for topic in topics))


@pytest.mark.long
def test_keeps_objects_when_metadata_is_outdated(node, store, tmp_path):
    """The old metadata lacks two topics, and the tiering of a third."""
    node.properties[GRACE] = "0"
    node.write_config()
    tiering.offloaded(node.start(), "first")
    tiering.fill(node, tiering.create(node, "old", {"remote.storage.enable": None}), 35)
    node.terminate()
    shutil.copytree(tmp_path / "metadata", tmp_path / "copy")
    tiering.configure(node.start(), "old", {"remote.storage.enable": "true"})
    tiering.until_remote(node, "old", 30)
    topics = ["old", tiering.offloaded(node, "wanted"), tiering.offloaded(node, "unwanted")]
    node.terminate()
    shutil.rmtree(tmp_path / "metadata")
    (tmp_path / "copy").rename(tmp_path / "metadata")

    until_topics(node.start(), "orphaned", 3)
    # This lifts the general suspension of deletions, so only the lack of proof protects the objects.
    remote(node, "claim")
    assert "--yes" in remote(node, "purge", "--topic", "unwanted", code=1)
    assert remote(node, "list").count("orphaned") == 2
    remote(node, "purge", "--topic", "unwanted", "--yes")
    until("the purge", lambda: "unwanted" not in remote(node, "list"))
    assert [tiering.segments(store, topic) for topic in topics] == [ALL_SEGMENTS, ALL_SEGMENTS, []]
    tiering.check(node, "old", 0, 35)
    undelete(node, "wanted", 30)
    tiering.configure(node, "old", {"remote.storage.enable": "true"})
    until_topics(node, "orphaned", 0)


@pytest.mark.long
def test_remembers_deletion_when_store_was_down(node, store):
    node.properties |= {GRACE: "0", "metadata.log.max.record.bytes.between.snapshots": "1"}
    node.write_config()
    topic = tiering.offloaded(node.start(), "orders")
    with tiering.outage(store):
        delete(node, topic)
        node.terminate()
    node.start()
    tiering.until_segments(store, topic, [])


@pytest.mark.long
def test_refuses_undelete_when_unclear_or_too_late(node, store):
    delete(node, tiering.offloaded(node.start(), "orders"))
    [first] = [directory.name[-22:] for directory in store.glob("orders-*")]
    delete(node, tiering.offloaded(node, "orders"))
    assert first in remote(node, "undelete", "--topic", "orders", code=1)
    remote(node, "purge", "--topic-id", first, "--yes")
    remote(node, "undelete", "--topic-id", first, code=1)
    until("the purge", lambda: first not in remote(node, "list"))
    undelete(node, "orders", 30)


@pytest.mark.long
def test_keeps_all_or_nothing_when_purge_races_undelete(node, store):
    node.start()
    for number in range(8):
        topic = tiering.offloaded(node, f"orders{number}")
        delete(node, topic)
        options = ["--topic", topic, "-c", str(node.config), "--bootstrap-server", node.bootstrap]
        commands = sorted([["purge", "--yes"], ["undelete"]], reverse=number % 2 == 0)
        running = {one[0]: subprocess.Popen([*node.binary, "remote", *one, *options]) for one in commands}
        codes = {name: process.wait(settings.PATIENCE) for name, process in running.items()}
        if codes["undelete"] == 0:
            tiering.let_tasks_run(node, topic)
            tiering.check(node, topic, 0, 30)
        else:
            tiering.until_segments(store, topic, [])


@pytest.mark.long
def test_refuses_undelete_when_user_may_only_create(node):
    node.properties |= acls.PROPERTIES
    node.write_config()
    delete(node, tiering.offloaded(node.start(), "orders"))
    operations = ("create", "describe", "cluster-action")
    allowed = [acls.acl(operation, "cluster", "kafka-cluster", acls.ADMINISTRATOR) for operation in operations]
    with Connection(node) as connection:
        assert not acls.denials(connection.ask("CreateAcls", 3, {"Creations": allowed}))
    with acls.stranger(node) as stranger:
        until("the ACLs", lambda: acls.denials(stranger.ask("DescribeLogDirs", 4, {})))
    assert "CLUSTER_AUTHORIZATION_FAILED" in remote(node, "undelete", "--topic", "orders", code=1)
    assert tiering.try_create(node, "orders", {})["ErrorCode"] == 0


@pytest.mark.long
def test_brings_topic_back_when_a_replica_was_down(new_cluster, store):
    cluster = new_cluster("3", overrides=tiering.properties(store, 3) | ONE_HOUR).start()
    first, _, third = cluster.nodes.values()
    topic = tiering.offloaded(first, "orders", replicas=[[1, 2, 3]])
    third.terminate()
    delete(first, topic)
    remote(first, "undelete", "--topic", topic)
    leader = cluster.nodes[until("the topic", lambda: view.partitions_by(first, topic))[0].leader]
    assert tiering.fill(leader, topic, 3) == 33
    third.start()
    view.until_whole(cluster, topic, 1)
    rearrange(cluster, topic, {0: [3, 1, 2]})
    tiering.check(third, topic, 0, 33)


@pytest.mark.long
@pytest.mark.heavy
def test_kafka_reads_topic_when_it_was_brought_back(new_cluster, store):
    """Kafka also loads the snapshot, which remembers the deletion of the other topic."""
    node = new_cluster("1", release=RELEASE, overrides=tiering.aiven_properties(store) | ONE_HOUR).start().nodes[1]
    delete(node, tiering.create(node, "other"))
    delete(node, tiering.offloaded(node, "orders"))
    undelete(node, "orders", 30)
    tiering.fill(node, "orders", 5)
    node.terminate()
    node.become("kafka", version(KAFKA_OLD)).start()
    tiering.fetch_records(node, "orders", 0)
    tiering.check(node, "orders", 0, 35)


@pytest.mark.long
@pytest.mark.heavy
def test_refuses_undelete_when_a_broker_runs_kafka(new_cluster, store):
    cluster = new_cluster("1", release=RELEASE, overrides=tiering.aiven_properties(store) | ONE_HOUR).start()
    node = cluster.nodes[1]
    delete(node, tiering.offloaded(node, "orders"))
    cluster.add(2, "broker", "kafka", version(KAFKA_OLD))
    cluster.start()
    # Right after a startup with tiered storage, Kafka needs a minute for a clean shutdown.
    cluster.nodes[2].kill()
    until("the fenced broker", lambda: "Fenced broker 2" in node.log)
    assert "Broker 2 runs Kafka" in remote(node, "undelete", "--topic", "orders", code=1)
    with Connection(node) as connection:
        assert connection.ask("UnregisterBroker", 0, {"BrokerId": 2})["ErrorCode"] == 0
    undelete(node, "orders", 30)


@pytest.mark.long
def test_keeps_records_when_the_consent_is_outdated(node, tmp_path):
    tiering.offloaded(node.start(), "first")
    tiering.fill(node, tiering.create(node, "orders", SWITCHED_OFF), 35)
    node.terminate()
    shutil.copytree(tmp_path / "metadata", tmp_path / "copy")
    tiering.configure(node.start(), "orders", {"remote.storage.enable": "true"})
    tiering.until_remote(node, "orders", 30)
    tiering.let_tasks_run(node, "orders")
    node.terminate()
    shutil.rmtree(tmp_path / "metadata")
    (tmp_path / "copy").rename(tmp_path / "metadata")

    node.start()
    until("the refusal", lambda: "stay in the bucket for now: the cluster's metadata was rolled back" in node.log)
    tiering.check(node, "orders", 0, 35)


def test_deletes_upload_when_it_lands_after_the_purge(node, store):
    tiering.offloaded(node.start(), "orders")
    late = next(file for file in tiering.objects(store, "orders") if file.suffix == ".log")
    set_grace(node, 0)
    delete(node, "orders")
    until("the end of the purge", lambda: not list(store.glob("ottla-topics/*")))
    late.parent.mkdir(parents=True, exist_ok=True)
    late.write_bytes(b"records")
    # Each deletion triggers a sweep of the bucket. Otherwise, the next sweep is ten minutes away.
    delete(node, tiering.create(node, "other"))
    tiering.until_segments(store, "orders", [])
