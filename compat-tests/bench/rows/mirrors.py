"""Benchmarks of mirrors. Each cluster has one node, and the source is the same Ottla for all targets."""

import os
import random
import socket
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from bench import mirror_maker, system
from bench.run import TARGETS, Run
from harness import mirroring, settings, tiering
from harness.mirroring import Mirror
from harness.nodes.broker import Broker
from harness.nodes.network import Network
from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.raw import build_batch

_TOPIC = "orders"
_GROUP = "readers"
#: The value of each record.
_VALUE = random.Random(0).randbytes(1024)
#: The number of records in a batch of a backlog.
_BATCH = 100
#: The minimum size of a backlog in bytes, at any scale. A smaller one could be mirrored between two polls.
_LEAST = 200_000_000
#: The pause in seconds between two polls of the destination. Each poll costs the destination CPU time.
_POLL = 0.05
#: The initial fraction of a transfer that is not measured, because it warms up the JVMs and TCP.
_WARM_UP = 0.5
#: The time of a round trip between distant clusters, in ms.
_ROUND_TRIP = 80
#: The numbers of the hosts in a network.
_SOURCE = 1
_DESTINATION = 2


@dataclass
class _Sample:
    """The progress of mirroring: the time, the payload bytes, and the CPU seconds of each watched process."""

    seconds: float
    copied: int
    cpu: list[float]


def cost(run: Run) -> None:
    """Measures the mirroring of a backlog of 2 GB. For Kafka, the CPU time is that of MirrorMaker and the
    destination."""
    with _pair(run) as (source, destination), ExitStack() as stack:
        ends = _backlog(source, 10, _size(run, 2000e6))
        pids = [destination.pid]
        if run.is_kafka:
            pids.append(stack.enter_context(mirror_maker.running(source, destination)))
        else:
            _create_mirror(source, destination)
        samples = _watch(destination, ends, pids)
    used = _cpu_per_gb(samples)
    name = "copy 1 KiB, 10 partitions"
    run.record_throughput(name, {"cpu_per_gb": sum(used), "mb_per_s": _rate(samples)})
    run.record(f"{name}: last quarter, CPU-s/GB", sum(_cpu_per_gb(samples, skipped=0.75)))
    if run.is_kafka:
        run.record(f"{name}: MirrorMaker alone, CPU-s/GB", used[1])


def distant(run: Run) -> None:
    """Compares the rate of a mirror with that of one bare TCP connection, on the same delayed link."""
    if run.is_kafka:
        return
    name = f"{_ROUND_TRIP} ms per round trip"
    size = _size(run, 500e6)
    with _delayed_network() as network:
        bare = _bare_rate(network, size)
        run.record(f"{name}, bare TCP copy: MB/s", bare)
        for label, partitions in (("1 partition", 1), ("100 partitions", 100)):
            with _pair(run, network) as (source, destination):
                ends = _backlog(source, partitions, size)
                _create_mirror(source, destination)
                rate = _rate(_watch(destination, ends, []))
            run.record(f"{name}, {label}: MB/s", rate)
            # More partitions use several connections, so their ratio would flatter the mirror.
            if partitions == 1:
                run.record(f"{name}, {label}: % of the bare TCP copy", rate / bare * 100)


def cutover(run: Run) -> None:
    """Measures `--stop --drain` for 1,000 partitions without lag. Each must then accept a record at once."""
    if run.is_kafka:
        return
    partitions = run.scaled(1000)
    with _pair(run) as (source, destination):
        ends = _fill(source, partitions, batches=1, records=2)
        mirroring.commit(source, _GROUP, _TOPIC, 1)
        # After this, the cutover must write and sync a marker in each partition.
        mirroring.producer_id(destination)
        mirror = _create_mirror(source, destination)
        _watch(destination, ends, [])
        mirror.until_group(_GROUP, "READY")
        os.sync()
        began = time.monotonic()
        mirror.run("--stop", "--drain")
        took = time.monotonic() - began
        with Connection(destination) as connection:
            assert _append(connection, partitions, build_batch([_VALUE])) == [end + 1 for end in ends]
        assert mirroring.committed(destination, _GROUP, _TOPIC) == (1, ""), "the switch has lost the group's offset"
    run.record(f"planned cutover of {partitions} partitions, s", took)


# ---- the clusters


@contextmanager
def _pair(run: Run, network: Network | None = None) -> Iterator[tuple[Broker, Broker]]:
    """Yields a running source and destination. In a `network`, each has its own host."""
    with replace(run, target=TARGETS["ottla"]).single(start=False) as source, run.single(start=False) as destination:
        if network:
            _place(source.broker, network, _SOURCE)
            _place(destination.broker, network, _DESTINATION)
        yield mirroring.started(source.broker, destination.broker)


def _place(broker: Broker, network: Network, host: int) -> None:
    local = broker.bootstrap
    broker.host = network.address(host)
    broker.prefix = network.prefix(host)
    for key in ("listeners", "advertised.listeners"):
        broker.properties[key] = broker.properties[key].replace(local, broker.bootstrap)
    broker.write_config()


def _create_mirror(source: Broker, destination: Broker) -> Mirror:
    """Creates a mirror with the default settings. `Mirror.create` would shorten its intervals."""
    mirror = Mirror(source, destination)
    file = destination.directory / "mirror.properties"
    mirror.run("--create", "--mirror-config", mirroring.write_properties(file, {"bootstrap.servers": source.bootstrap}))
    return mirror


# ---- the records


def _size(run: Run, size: float) -> int:
    return max(_LEAST, run.scaled(size))


def _backlog(source: Broker, partitions: int, size: int) -> list[int]:
    """Creates the topic with about `size` bytes, and returns its log end offsets."""
    return _fill(source, partitions, size // (partitions * _BATCH * len(_VALUE)), _BATCH)


def _fill(source: Broker, partitions: int, batches: int, records: int) -> list[int]:
    """Creates the topic, and returns its log end offsets. A real producer would form different batches in each run."""
    mirroring.filled(source, _TOPIC, 0, partitions=partitions)
    batch = build_batch([_VALUE] * records)
    with Connection(source) as connection:
        for _ in range(batches):
            _append(connection, partitions, batch)
    os.sync()
    return [batches * records] * partitions


def _append(connection: Connection, partitions: int, batch: bytes) -> list[int]:
    """Appends the batch to each partition, and returns the base offsets."""
    data = [{"Name": _TOPIC, "PartitionData": [{"Index": index, "Records": batch} for index in range(partitions)]}]
    response = connection.ask("Produce", 8, {"Acks": 1, "TimeoutMs": 30_000, "TopicData": data})
    written = response["Responses"][0]["PartitionResponses"]
    refused = [partition for partition in written if partition["ErrorCode"]]
    assert not refused, f"{len(refused)} partitions have refused a batch, such as {refused[0]}"
    return [partition["BaseOffset"] for partition in written]


def _ends(connection: Connection, partitions: int) -> list[int]:
    """Returns the high watermarks. A partition that does not exist yet has 0."""
    asked = [{"PartitionIndex": index, "Timestamp": tiering.LATEST} for index in range(partitions)]
    response = connection.ask("ListOffsets", 4, {"ReplicaId": -1, "Topics": [{"Name": _TOPIC, "Partitions": asked}]})
    return [max(0, partition["Offset"]) for partition in response["Topics"][0]["Partitions"]]


def _watch(destination: Broker, ends: list[int], pids: list[int]) -> list[_Sample]:
    """Waits until the mirror has caught up, and checks its last records. Returns a sample for each poll with
    progress."""
    sample = lambda copied: _Sample(time.monotonic(), copied, [system.cpu(pid) for pid in pids])
    samples = [sample(0)]
    seen = []
    with Connection(destination) as connection:
        while seen != ends:
            waited = time.monotonic() - samples[-1].seconds
            assert waited < settings.PATIENCE, f"the copy stays at {sum(seen)} records, and the source has {sum(ends)}"
            time.sleep(_POLL)
            seen = _ends(connection, len(ends))
            if (copied := sum(seen) * len(_VALUE)) > samples[-1].copied:
                samples.append(sample(copied))
        for index, end in enumerate(ends):
            found = requests.only_partition(connection.ask(*requests.fetch(10, _TOPIC, end - 1, index)), _TOPIC, index)
            assert _VALUE in found["Records"], f"the last batch of partition {index} lacks the source's value"
    return samples


def _window(samples: list[_Sample], skipped: float) -> tuple[_Sample, _Sample]:
    """Returns the sample that is nearest to the `skipped` fraction of the transfer, and the last sample."""
    _, *between, last = samples
    assert between, "the copy has ended between two polls. Raise --scale"
    return min(between, key=lambda sample: abs(sample.copied - last.copied * skipped)), last


def _cpu_per_gb(samples: list[_Sample], skipped: float = _WARM_UP) -> list[float]:
    """Returns the CPU seconds per GB of each watched process."""
    first, last = _window(samples, skipped)
    return [(after - before) / (last.copied - first.copied) * 1e9 for before, after in zip(first.cpu, last.cpu)]


def _rate(samples: list[_Sample]) -> float:
    """Returns the MB/s after the warm-up."""
    first, last = _window(samples, _WARM_UP)
    return (last.copied - first.copied) / (last.seconds - first.seconds) / 1e6


# ---- the delayed link


@contextmanager
def _delayed_network() -> Iterator[Network]:
    with (
        tempfile.TemporaryDirectory(prefix="bench-hosts-", dir=system.DIRECTORY) as directory,
        closing(Network(Path(directory))) as network,
    ):
        network.add(_SOURCE, "source")
        network.add(_DESTINATION, "destination")
        network.offload()
        network.delay(_ROUND_TRIP / 2)
        yield network


def _bare_rate(network: Network, size: int) -> float:
    """Sends `size` bytes from the source's host to the destination's. Returns the MB/s of the second half."""
    with network.hosts[_SOURCE].namespace.entered():
        server = socket.create_server((network.address(_SOURCE), 0))
    with server, network.hosts[_DESTINATION].namespace.entered():
        receiver = socket.create_connection(server.getsockname(), settings.PATIENCE)
        sender, _ = server.accept()
    half = size // 2
    with sender, ThreadPoolExecutor() as pool, receiver:
        pool.submit(sender.sendall, bytes(2 * half))
        _receive(receiver, half)
        began = time.monotonic()
        _receive(receiver, half)
        return half / (time.monotonic() - began) / 1e6


def _receive(receiver: socket.socket, size: int) -> None:
    buffer = bytearray(1 << 20)
    while size:
        received = receiver.recv_into(buffer, min(size, len(buffer)))
        assert received, f"the bare TCP copy has ended {size} bytes early"
        size -= received
