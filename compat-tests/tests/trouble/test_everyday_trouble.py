"""Ordinary applications suffer no more from everyday trouble, such as restarts and pauses, on Ottla than on Kafka.

`RECORD=1 TARGET=kafka compat-tests/run -n0 tests/trouble/test_everyday_trouble.py` adds a run to kafka.json. The sleeps
in this file are the durations of the events. The test waits for each recovery with `until`.
"""

import json
import os
import signal
import time
from contextlib import ExitStack
from datetime import date
from pathlib import Path

import pytest

from harness import settings, topics
from harness.checks import harm
from harness.clients import rdkafka
from harness.clients.ordinary import PARTITIONS, Applications
from harness.disks.slow import SlowDisk
from harness.nodes import view
from harness.nodes.cluster import Cluster, Node
from harness.nodes.restarts import start_again
from harness.nodes.sidecar import Sidecar
from harness.waiting import until
from harness.wire.churn import refused_in_a_week

IS_RECORDING = settings.TARGET == "kafka" and bool(os.environ.get("RECORD"))

pytestmark = [
    pytest.mark.long,
    pytest.mark.heavy,
    pytest.mark.skipif(
        settings.TARGET == "kafka" and not IS_RECORDING,
        reason="not applicable: ottla only: Kafka is the reference, and runs with RECORD=1",
    ),
    pytest.mark.root("gives each node a host, a file system and a cgroup"),
    pytest.mark.timeout(3600),
]

RECORDED = Path(__file__).with_name("kafka.json")
#: The memory of each node in MiB. Kafka's heap gets half of it.
MEMORY = 512
TOPICS = [topics.TOPIC, "__consumer_offsets", "__transaction_state"]
#: Each node leads one partition of each topic. The default of 50 would only cost CPU time.
SETTINGS = {"offsets.topic.num.partitions": str(PARTITIONS), "transaction.state.log.num.partitions": str(PARTITIONS)}


class Trouble:
    """The events. The last node has the sidecar."""

    def __init__(self, cluster: Cluster, disks: list[SlowDisk], sidecar: Sidecar, applications: Applications):
        self.cluster = cluster
        self.disks = disks
        self.sidecar = sidecar
        self.applications = applications

    def controller(self) -> Node:
        return self.cluster.nodes[until("an active controller", lambda: view.active_controller(self.cluster))]

    def until_in_sync(self) -> None:
        for topic in TOPICS:
            view.until_whole(self.cluster, topic, PARTITIONS)

    def has_preferred_leaders(self) -> bool:
        topics.elect_preferred(self.cluster)
        return all(p.leader == p.replicas[0] for topic in TOPICS for p in view.partitions(self.cluster, topic).values())

    def recover(self) -> None:
        """Waits for the replicas and the applications. Then each node leads again, so the next event hits leaders."""
        self.until_in_sync()
        until("the preferred leaders", self.has_preferred_leaders)
        for application in self.applications.stalled():
            self.applications.note("stalled", application)

    def rolling_restart(self) -> None:
        for node in self.cluster.brokers:
            node.terminate()
            start_again(node)
            self.until_in_sync()

    def proxy_restart(self) -> None:
        """This follows the rolling restart, after which the last node is not the active controller."""
        self.sidecar.stop()
        time.sleep(2)
        self.sidecar.start()

    def pause_controller(self, seconds: float) -> None:
        node = self.controller()
        node.pause()
        time.sleep(seconds)
        node.resume()

    def short_node_pause(self) -> None:
        """The pause ends within a broker's session of 9 s."""
        self.pause_controller(5)

    def long_node_pause(self) -> None:
        """The pause outlasts the election of a controller and a broker's session."""
        self.pause_controller(20)

    def disk_pause(self) -> None:
        with self.disks[self.controller().number - 1].held():
            time.sleep(14)

    def pause_of_all_disks(self) -> None:
        """Shared storage pauses like this in a failover."""
        with ExitStack() as stack:
            for disk in self.disks:
                stack.enter_context(disk.held())
            time.sleep(14)

    def reassignment(self) -> None:
        """Each partition is moved away from its leader, and then back."""
        before = {index: list(p.replicas) for index, p in view.partitions(self.cluster, topics.TOPIC).items()}
        present = lambda: {index: list(p.replicas) for index, p in view.partitions(self.cluster, topics.TOPIC).items()}
        for wanted in {index: replicas[1:] for index, replicas in before.items()}, before:
            topics.reassign(self.cluster, topics.TOPIC, wanted)
            until("the end of the reassignment", lambda: present() == wanted)
            self.until_in_sync()

    def slow_link(self) -> None:
        number = self.controller().number
        self.cluster.network.delay(100, 20, number)
        self.cluster.network.limit(number, 1000)
        time.sleep(15)
        self.cluster.network.heal()

    def cpu_throttling(self) -> None:
        """All nodes stall for 80 of each 100 ms, like containers that use up their quota early in each period."""
        for _ in range(150):
            for number, seconds in (signal.SIGSTOP, 0.08), (signal.SIGCONT, 0.02):
                for node in self.cluster.brokers:
                    os.kill(node.pid, number)
                time.sleep(seconds)

    def churn(self) -> None:
        """After a simulated week of short-lived clients, the applications are redeployed, so they need new members and
        new producer ids."""
        for clients in refused_in_a_week(self.cluster):
            self.applications.note("error", clients, f"{clients} refused")
        self.applications.stop()
        self.applications.start()


EVENTS = [
    Trouble.rolling_restart,
    Trouble.proxy_restart,
    Trouble.short_node_pause,
    Trouble.long_node_pause,
    Trouble.disk_pause,
    Trouble.pause_of_all_disks,
    Trouble.reassignment,
    Trouble.slow_link,
    Trouble.cpu_throttling,
    Trouble.churn,
]


def suffer(cluster: Cluster, disks: list[SlowDisk]) -> harm.Counts:
    """Starts the cluster, runs the applications through all events, and returns the counts of each event."""
    with ExitStack() as stack:
        sidecar = Sidecar(cluster.network, cluster.brokers[-1].number)
        stack.callback(sidecar.stop)
        topics.make_topic(cluster.start(), topics.TOPIC, PARTITIONS)
        applications = stack.enter_context(Applications(cluster.bootstrap, topics.TOPIC))
        trouble = Trouble(cluster, disks, sidecar, applications)
        trouble.recover()
        for event in EVENTS:
            applications.phase = event.__name__
            print(time.strftime("%X"), applications.phase)
            event(trouble)
            # A broker may react only after the event, for example by fencing a node.
            time.sleep(3)
            trouble.recover()
        applications.stop()
        print(
            *dict.fromkeys(f"{one.phase}: {one.text}" for one in applications.reports if one.kind == "error"), sep="\n"
        )
        rdkafka.until_stable(cluster.bootstrap, topics.TOPIC, PARTITIONS)
        stored = rdkafka.values(cluster.bootstrap, topics.TOPIC, PARTITIONS)
        return harm.count(applications.reports, list(stored.values()))


def test_no_count_is_worse_than_on_kafka(new_cluster, slow_disk, memory_limit):
    cluster = new_cluster("3", hosts="ipv4", overrides=SETTINGS)
    disks = [slow_disk(node) for node in cluster.brokers]
    limits = [memory_limit(node, MEMORY) for node in cluster.brokers]
    for node in cluster.brokers:
        node.jvm = {"KAFKA_HEAP_OPTS": f"-Xmx{MEMORY // 2}m"}
    counts = suffer(cluster, disks)
    print(json.dumps(counts, indent=1))
    assert [limit.kills for limit in limits] == [0, 0, 0], "the kernel has killed a node for lack of memory"
    assert all(node.alive() for node in cluster.brokers)
    runs = json.loads(RECORDED.read_text()) if RECORDED.exists() else []
    if IS_RECORDING:
        machine = {"processors": os.cpu_count(), "load": round(os.getloadavg()[2], 1)}
        runs.append({"version": settings.KAFKA_BROKER_VERSION, "date": str(date.today()), **machine, "counts": counts})
        RECORDED.write_text(json.dumps(runs, indent=1) + "\n")
    else:
        worse = harm.worse_than([run["counts"] for run in runs], counts)
        assert not worse, "\n".join(worse)
