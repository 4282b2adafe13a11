"""Benchmarks in which many partitions wait for syncs of a cloud disk. The baseline of each is one `syncfs` of the same
files."""

import signal
import statistics
import time

from bench import system
from bench.run import Run
from harness.clients import writes
from harness.disks.slow import SlowDisk
from harness.nodes import view
from harness.nodes.broker import Broker
from harness.nodes.cluster import Node
from harness.waiting import until
from harness.wire.connection import Connection, Request
from harness.wire.raw import build_batch

_TOPIC = "many"
_VALUE = bytes(200)
#: The value of the records that a failover must remove.
_LOST = b"never acknowledged with acks=all"
#: The seconds before each measurement, in which the disk regains its burst allowance.
_PAUSE = 0.05


class _Writer:
    """Sends one batch to each partition, in one request."""

    def __init__(self, broker: Broker, partitions: int):
        self._connection = Connection(broker)
        self._partitions = partitions

    def attempt(self, acks: int, value: bytes = _VALUE) -> float | None:
        """Returns the seconds until the response, without the time to encode and decode. None after an error."""
        batch = build_batch([value])
        data = [{"Index": index, "Records": batch} for index in range(self._partitions)]
        topics = [{"Name": _TOPIC, "PartitionData": data}]
        request = Request("Produce", 8, {"Acks": acks, "TimeoutMs": 60_000, "TopicData": topics})
        frame = request.frame()
        began = time.monotonic()
        self._connection.write(frame)
        response = self._connection.receive()
        took = time.monotonic() - began
        assert response, "the broker has closed the connection"
        [topic] = request.response(response, 1)["Responses"]
        return None if any(partition["ErrorCode"] for partition in topic["PartitionResponses"]) else took

    def write(self, acks: int, value: bytes = _VALUE) -> float:
        """Returns the seconds of the first attempt that all partitions accept."""
        return until("an acknowledgement from all partitions", lambda: self.attempt(acks, value))


def _syncfs(writer: _Writer, disk: SlowDisk) -> float:
    """Returns the median seconds of a `syncfs` after a write with acks=1."""
    times = []
    disk.sync()
    for _ in range(7):
        writer.write(acks=1)
        time.sleep(_PAUSE)
        began = time.monotonic()
        disk.sync()
        times.append(time.monotonic() - began)
    return statistics.median(times)


def _record(run: Run, name: str, seconds: float, floor: float) -> None:
    run.record(f"{name}, ms", seconds * 1e3)
    run.record(f"{name}, times one syncfs", seconds / floor)


def one_node(run: Run) -> None:
    """Measures requests with acks=all to 200 partitions, and a clean shutdown while all of them have unsynced
    records."""
    count = 200
    with run.single(cloud=True) as node:
        node.load("partitions", topic=_TOPIC, partitions=count)
        writer, [disk] = _Writer(node.broker, count), node.disks
        for _ in range(run.scaled(100)):
            writer.write(acks=1)
        writer.write(acks=-1)
        floor = _syncfs(writer, disk)
        run.record(f"one node: syncfs of {count} changed partitions, ms", floor * 1e3)
        times = []
        for _ in range(run.scaled(20)):
            time.sleep(_PAUSE)
            times.append(writer.write(acks=-1))
        _record(run, f"one node: acks=all over {count} partitions p50", statistics.median(times), floor)
        disk.sync()
        writer.write(acks=1)
        time.sleep(_PAUSE)
        began = time.monotonic()
        system.kill(node.broker.pid, signal.SIGTERM)
        _record(run, f"one node: clean stop with {count} changed partitions", time.monotonic() - began, floor)
        assert node.broker.process.wait() in (0, 128 + signal.SIGTERM), "the stop was not clean"


def failover(run: Run) -> None:
    """Kills the leader of 100 partitions, while one follower is ahead of the next leader and must truncate."""
    count = 100
    with run.three(cloud=True) as (nodes, cluster):
        # The active controller is neither paused nor killed.
        ahead = cluster.nodes[until("an active controller", lambda: view.active_controller(cluster))]
        lost, heir = (node for node in cluster.brokers if node is not ahead)
        writes.create(cluster, _TOPIC, [[lost.number, heir.number, ahead.number]] * count)
        writer = _Writer(lost, count)
        for _ in range(run.scaled(20)):
            writer.write(acks=-1)
        floor = _syncfs(writer, nodes.disks[cluster.brokers.index(ahead)])
        run.record(f"failover: syncfs of {count} changed partitions, ms", floor * 1e3)
        heir.pause()
        # The fetches of the paused node end first. Otherwise their responses would bring it the records.
        time.sleep(0.7)
        writer.write(acks=1, value=_LOST)
        until("the records on the other follower", lambda: _with_lost_records(ahead, count) == count)
        lost.kill()
        heir.resume()
        writer = _Writer(heir, count)
        _until_leading(heir, count)
        began = time.monotonic()
        writer.write(acks=-1)
        name = f"failover: truncation of {count} partitions, from the election to acks=all"
        _record(run, name, time.monotonic() - began, floor)
        assert _with_lost_records(ahead, count) == 0, "the follower did not have to truncate each partition"


def _with_lost_records(node: Node, count: int) -> int:
    return sum(_LOST in node.segments(_TOPIC, index)[-1].read_bytes() for index in range(count))


def _until_leading(node: Node, count: int) -> None:
    """Waits in shorter steps than `until`, because the measured time begins here."""
    deadline = time.monotonic() + 60
    while [partition.leader for partition in view.partitions_by(node, _TOPIC).values()] != [node.number] * count:
        assert time.monotonic() < deadline, f"{node} has not become the leader"
        time.sleep(0.002)
