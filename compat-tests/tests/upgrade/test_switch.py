"""Several controllers go from Kafka to Ottla and back under load, only by a change of the program (ADR 0092)."""

import json
import os
import shutil
import signal
import subprocess
import time
from contextlib import contextmanager, suppress

import pytest

from harness import settings
from harness.checks import takeover
from harness.clients import rdkafka
from harness.clients.load import Load, Plan
from harness.nodes import kafka3, view, voters
from harness.nodes.cluster import Cluster, Node
from harness.nodes.mixed import TOPIC, judge
from harness.topics import GROUP, make_topic
from harness.waiting import until
from harness.wire.connection import Connection, Request

pytestmark = [pytest.mark.only("ottla", reason="Ottla and Kafka take turns"), pytest.mark.timeout(1800)]
NEWEST = settings.KAFKA_BROKER_VERSION
#: Kubernetes kills a pod this many seconds after it has asked it to stop.
GRACE = 30
WAITS = "could not be registered"


def explore(*values):
    return pytest.param(*values, marks=pytest.mark.explore)


@contextmanager
def loaded(new_cluster, tmp_path, layout: str, version: str, quorum: str, config: dict | None = None):
    """Yields a cluster of Kafka, its contents and a running load. Judges the load's history at the end."""
    version = version if version == NEWEST else kafka3.installed(version)
    cluster = new_cluster(layout, kind="kafka", version=version, quorum=quorum, overrides=takeover.PROPERTIES)
    contents = takeover.Contents(cluster, has_outdated=version != NEWEST)
    cluster.start()
    contents.turn()
    make_topic(cluster, TOPIC, 3, copies=len(cluster.brokers))
    load = Load(Plan(cluster.bootstrap, TOPIC, 3, str(tmp_path / "load.log"), group=GROUP, rate=5, config=config))
    try:
        until("the load", load.begun)
        yield cluster, contents, load
        judge(cluster, load, 3)
    finally:
        load.process.kill()


def stop_together(nodes: list[Node]) -> None:
    """Without a quorum, Kafka's last node waits for five minutes, so it is killed. Ottla must stop by itself."""
    for node in nodes:
        os.kill(node.pid, signal.SIGTERM)
    deadline = time.monotonic() + GRACE
    for node in nodes:
        if node.target == "ottla":
            assert node.process.wait(settings.PATIENCE) == 0, node.tail()
        with suppress(subprocess.TimeoutExpired):
            node.process.wait(max(deadline - time.monotonic(), 0))
        node.kill()


def start_as(cluster: Cluster, nodes: list[Node], kind: str) -> None:
    for node in nodes:
        node.become(kind, node.version).begin()
    for node in cluster.controllers + nodes:
        node.wait_started(3 * settings.PATIENCE)

    def has_caught_up() -> bool:
        seen = view.newest_quorum(cluster)
        return seen is not None and [end >= seen.high_watermark > 0 for end in seen.voters.values()] == [True] * 3

    until("three voters that have caught up", has_caught_up, 2 * settings.PATIENCE)


def interrupt_startup(node: Node) -> int | None:
    """Starts Ottla without a quorum, and stops it again. Returns the broker epoch of its clean shutdown, which must
    be that of the previous run: a controller no longer trusts the replicas of a broker that cannot name it."""

    def clean_epoch() -> int | None:
        marker = node.data / ".kafka_cleanshutdown"
        return json.loads(marker.read_text())["brokerEpoch"] if marker.exists() else None

    before, waits = clean_epoch(), node.log.count(WAITS)
    node.become("ottla", node.version).begin()
    until("the wait for a quorum", lambda: node.log.count(WAITS) > waits)
    assert node.terminate() == 0
    assert clean_epoch() == before
    return before


def until_served(load: Load) -> None:
    """Waits for a further write, read and commit of each partition."""
    position = load.log.stat().st_size
    until("writes, reads and commits", lambda: not load.idle_since(position), 2 * settings.PATIENCE)


@pytest.mark.long
@pytest.mark.heavy
@pytest.mark.parametrize(
    "version, quorum",
    [(NEWEST, "dynamic"), (kafka3.NEWEST, "static"), explore(kafka3.OLDEST, "static"), explore(NEWEST, "static")],
)
def test_three_nodes_switch_and_go_back(new_cluster, tmp_path, version, quorum):
    """Each producer has one batch in flight. After a restart of all its brokers, Kafka remembers only a producer's
    last batch, so it refuses the retry of an earlier one, which is fatal for librdkafka."""
    with loaded(new_cluster, tmp_path, "3", version, quorum, {"max.in.flight": "1"}) as (cluster, contents, load):
        levels = kafka3.features(cluster.nodes[1])
        for kind in ("ottla", "kafka"):
            stop_together(cluster.controllers)
            for node in cluster.controllers:
                interrupt_startup(node)
            start_as(cluster, cluster.controllers, kind)
            until_served(load)
            contents.turn()
            assert kafka3.features(cluster.nodes[1]) == levels


@pytest.mark.long
@pytest.mark.heavy
@pytest.mark.parametrize("version, quorum", [(NEWEST, "static"), explore(kafka3.NEWEST, "dynamic")])
def test_clients_go_on_while_separate_controllers_switch(new_cluster, tmp_path, version, quorum):
    """The controllers are killed, and the active one changes first, so the brokers must find its successor."""
    with loaded(new_cluster, tmp_path, "3+2", version, quorum) as (cluster, contents, load):
        for kind in ("ottla", "kafka"):
            first = cluster.nodes[until("an active controller", lambda: view.active_controller(cluster))]
            others = [node for node in cluster.controllers if node is not first]
            first.kill()
            first.become(kind, version).begin()
            if kind == "ottla":
                until("the advice", lambda: "These controllers run Kafka" in first.log)
            else:
                advice = f"Controller {first.number} runs Kafka"
                until("the advice", lambda: any(advice in node.log for node in others))
            # The other two go on without the first, whose log is then behind.
            until("an active controller", lambda: view.active_controller(cluster) not in (None, first.number))
            make_topic(cluster, f"before-{kind}", 1, copies=2)
            for node in others:
                node.kill()
            until_served(load)
            start_as(cluster, others, kind)
            for node in cluster.brokers:
                node.terminate()
                node.become(kind, version).start()
                view.until_whole(cluster, TOPIC, 3)
            view.until_whole(cluster, f"before-{kind}", 1)
            until_served(load)
            contents.turn()


def test_remembers_the_last_shutdown_when_startup_is_interrupted(new_cluster):
    cluster = new_cluster("3").start()
    make_topic(cluster, "first", 1)
    cluster.nodes[2].kill()
    cluster.stop()
    assert interrupt_startup(cluster.nodes[1]) >= 0
    assert interrupt_startup(cluster.nodes[2]) is None
    cluster.start()
    view.until_whole(cluster, "first", 1)


@pytest.mark.parametrize("quorum", ["static", pytest.param("dynamic", marks=pytest.mark.long)])
def test_adopts_the_latest_log_when_no_voter_has_a_store(new_cluster, quorum):
    """Kafka leaves the directories in this state, too."""
    cluster = new_cluster("3", quorum=quorum).start()
    make_topic(cluster, "first", 1)
    cluster.nodes[3].terminate()
    make_topic(cluster, "missed", 1, copies=2)
    for node in cluster.controllers:
        node.kill()
    for node in cluster.controllers:
        shutil.rmtree(node.data / "__cluster_metadata-2147483647")
    cluster.start()
    assert ["It adopts that log" in node.log for node in cluster.controllers] in ([1, 0, 0], [0, 1, 0])
    view.until_whole(cluster, "first", 1)
    view.until_whole(cluster, "missed", 1)


@pytest.mark.long
@pytest.mark.parametrize("keeps_stores", [True, False])
def test_truncates_the_uncommitted_batches_of_a_former_leader(new_cluster, keeps_stores):
    cluster = new_cluster("3", overrides={"controller.quorum.fetch.timeout.ms": "60000"}).start()
    make_topic(cluster, "first", 1)
    old = cluster.nodes[view.active_controller(cluster)]
    others = [node for node in cluster.controllers if node is not old]
    segment = old.data / "__cluster_metadata-0/00000000000000000000.log"
    for node in others:
        node.pause()
    with Connection(old) as connection:
        topic = {"Name": "uncommitted", "NumPartitions": 1, "ReplicationFactor": 1}
        connection.send(Request("CreateTopics", 7, {"Topics": [topic], "timeoutMs": 60000}))
        until("the batch", lambda: b"uncommitted" in segment.read_bytes())
    for node in [old, *others]:
        node.kill()
    for node in others:
        node.begin()
    for node in others:
        node.wait_started()
    for node in [] if keeps_stores else cluster.controllers:
        node.kill()
        shutil.rmtree(node.data / "__cluster_metadata-2147483647")
    cluster.start()
    view.until_whole(cluster, "first", 1)
    assert b"uncommitted" not in segment.read_bytes()


@pytest.mark.explore
@pytest.mark.parametrize("version, quorum", [(NEWEST, "dynamic"), (kafka3.OLDEST, "static")])
def test_kafka_starts_after_a_vote_for_a_node_that_does_not_exist(new_cluster, version, quorum):
    """Ottla writes that vote in each election, but the other tests rarely stop a voter during one."""
    version = version if version == NEWEST else kafka3.installed(version)
    cluster = new_cluster("1", kind="kafka", version=version, quorum=quorum)
    node = cluster.nodes[1]
    # Kafka 3.7 refuses to advertise the controller's listener.
    node.overrides["advertised.listeners"] = f"PLAINTEXT://{node.bootstrap}"
    node.configure()
    node.format()
    node.become("ottla", version).start()
    make_topic(cluster, "first", 1, copies=1)
    node.kill()
    file = node.data / "__cluster_metadata-0/quorum-state"
    state = json.loads(file.read_text())
    file.write_text(json.dumps(state | {"leaderId": -1, "votedId": 2**31 - 1, "leaderEpoch": 7}))
    node.become("kafka", version).start()
    view.until_whole(cluster, "first", 1)
    assert json.loads(file.read_text())["leaderEpoch"] > 7


@pytest.mark.explore
def test_kafka_elects_the_intact_replica_after_an_interrupted_startup_and_a_lost_disk(new_cluster):
    """The last two brokers to stop stay eligible. If the first of them lost that with its interrupted startup, Kafka
    would elect the empty replica of the last one, and truncate the others."""
    cluster = new_cluster("1+3", kind="kafka").start()
    lagging, intact, emptied = cluster.brokers
    make_topic(cluster, "kept", 1)
    values = [str(number) for number in range(100)]
    rdkafka.produce(cluster.bootstrap, "kept", [{"value": value} for value in values])
    for node in [lagging, intact, emptied, *cluster.controllers]:
        node.terminate()
    assert interrupt_startup(intact) >= 0
    intact.become("kafka")
    shutil.rmtree(emptied.data)
    cluster.start()
    view.until_whole(cluster, "kept", 1)
    assert rdkafka.values(cluster.bootstrap, "kept", 1) == {0: values}


@pytest.mark.explore
def test_switches_after_kafka_has_replaced_a_voter_that_lost_its_disk_during_the_switch(new_cluster):
    cluster = new_cluster("3+1", kind="kafka", quorum="dynamic").start()
    make_topic(cluster, "first", 1, copies=1)
    stop_together(cluster.controllers)
    lost, other = cluster.controllers[:2]
    old_id = lost.directory_id
    lost.lose_metadata(everything=True)
    for node in cluster.controllers:
        node.become("ottla").begin()
    until("the advice", lambda: "start Kafka again, replace that voter" in other.log)
    stop_together(cluster.controllers)
    for node in cluster.controllers[1:]:
        node.become("kafka").start()
    voters.remove(cluster, lost.number, old_id)
    # Kafka halts on an empty disk if the other voters still name its node as the leader.
    lost.become("kafka").start()
    voters.add(cluster, lost)
    until("the new voter", lambda: voters.whole(cluster))
    stop_together(cluster.controllers)
    start_as(cluster, cluster.controllers, "ottla")
    make_topic(cluster, "second", 1, copies=1)
    view.until_whole(cluster, "first", 1)
