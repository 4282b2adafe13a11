"""Alerts about full and hung disks. Each alert must name the affected one of two log directories."""

from contextlib import ExitStack

import pytest

from harness.checks.prometheus import Prometheus
from harness.disks.client import Client, produce_body
from harness.disks.skips import if_applicable
from harness.disks.watched import WatchedMachines
from harness.nodes import log_dirs
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.raw import build_batch

pytestmark = [
    pytest.mark.only("ottla", reason="the alerts are for Ottla"),
    pytest.mark.root("mounts file systems on loop devices"),
    pytest.mark.long,
    pytest.mark.xdist_group("disk-alerts"),
]

TOPIC = "second"


@pytest.fixture(scope="module")
def watched(tmp_path_factory):
    """A node, the disk of its second log dir, and Prometheus. That disk has the topic."""
    quick = {"ottla.log.dir.hang.timeout.ms": "2000"}
    machines = WatchedMachines(tmp_path_factory.mktemp("disks"), "1", overrides=quick, two_dirs=(1,))
    with ExitStack() as stack:
        with if_applicable():
            stack.enter_context(machines)
        machines.boot()
        [(node, disk)] = machines.second_disks.items()
        prometheus = stack.enter_context(Prometheus(tmp_path_factory.mktemp("prometheus"), [node]))
        Client(machines).create(TOPIC, [[1]])
        log_dirs.move(node, TOPIC, [0], disk.place)
        yield node, disk, prometheus


def test_fires_when_a_disk_is_full(watched):
    node, disk, prometheus = watched
    client, large = Client(node.cluster), produce_body({(TOPIC, 0): build_batch([bytes(500_000)])})
    write = lambda: client.ask(node, "Produce", 8, large)
    prometheus.until_silent("LogDirectoryAlmostFull", "LogDirectoryFull")
    with disk.filled():
        almost_full, full = prometheus.until_firing("LogDirectoryAlmostFull", "LogDirectoryFull", meanwhile=write)
        assert str(disk.place) in almost_full and str(disk.place) in full
    client.produce((TOPIC, 0), build_batch([b"accepted again"]))
    prometheus.until_silent("LogDirectoryAlmostFull", "LogDirectoryFull")


def test_fires_when_a_disk_hangs(watched):
    node, disk, prometheus = watched
    prometheus.until_silent("LogDirectoryHangs")
    with Connection(node) as stuck, disk.frozen():
        stuck.send(requests.produce(8, TOPIC, build_batch([b"stuck"])))
        [summary] = prometheus.until_firing("LogDirectoryHangs")
        assert str(disk.place) in summary
    prometheus.until_silent("LogDirectoryHangs")


def test_fires_when_a_disk_is_slow(watched):
    node, disk, prometheus = watched

    def write_slowly() -> None:
        with Connection(node) as connection:
            with disk.frozen():
                connection.send(requests.produce(8, TOPIC, build_batch([b"slow"]), Acks=1))
                node.cluster.watch(seconds=0.7)
            connection.response()

    prometheus.until_silent("LogDirectoryIsSlow")
    summaries = prometheus.until_firing("LogDirectoryIsSlow", meanwhile=write_slowly)
    assert any(str(disk.place) in summary for summary in summaries)
    prometheus.until_silent("LogDirectoryIsSlow")
