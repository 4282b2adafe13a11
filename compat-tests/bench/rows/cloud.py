"""Benchmarks of three nodes in a simulated cloud: each has a network disk, and packets between them are delayed.

Topics have three replicas. CPU time, memory and the bytes from disks are the sums of all nodes.
"""

import json
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from bench import client
from bench.rows import compaction
from bench.rows.node import EAGER, VERIFY_INTERVAL
from bench.run import Brokers, Run
from harness.checks import metrics
from harness.nodes import view
from harness.nodes.cluster import Cluster

_PARTITIONS = 100
#: The number of 1 KiB records in the backlog.
_BACKLOG = 1_000_000
_LZ4 = {"compression.type": "lz4", "enable.idempotence": "true", "acks": "all", "size": 1024}
_TABLE_SEGMENT = 16 << 20
_SCRUBBED = "ottla_log_dir_scrubbed_bytes_total"


def mix(run: Run) -> None:
    """Measures a producer at full speed, and then a mixed load in which the backlog of that producer is read."""
    with run.three({"log.cleaner.backoff.ms": "500"}, cloud=True) as (nodes, cluster):
        for topic in ("backlog", "mix"):
            _create(nodes, cluster, topic, _PARTITIONS)
        _fill_table(run, nodes, cluster)
        _warm_up(run, nodes, cluster)
        _produce(run, nodes, "backlog", _BACKLOG // 2)
        run.record_throughput("produce at full speed", _produce(run, nodes, "backlog", _BACKLOG // 2))
        if not run.is_kafka:
            # After this time, Ottla has to verify the backlog again before it serves it.
            time.sleep(run.scaled(VERIFY_INTERVAL))
        for disk in nodes.disks:
            disk.forget("backlog-*/*.log")
            disk.forget("table-*/*.log")
        _measure_mix(run, nodes)


def _create(nodes: Brokers, cluster: Cluster, topic: str, count: int, config: dict | None = None) -> None:
    nodes.load("partitions", topic=topic, partitions=count, replication=3, **(config or {}))
    view.until_whole(cluster, topic, count)


def _warm_up(run: Run, nodes: Brokers, cluster: Cluster) -> None:
    """A JVM compiles the code that is called often, so this mix has more and smaller batches than the measured one."""
    _create(nodes, cluster, "warm", 3)

    def step() -> None:
        nodes.load("produce", topic="warm", partitions=3, count=run.scaled(50_000), **_LZ4)
        nodes.load("mix", **_paced(rate=100, batch=10, seconds=run.scaled(15), warm=0, late=1))

    nodes.warm_up(step)


def _produce(run: Run, nodes: Brokers, topic: str, count: int) -> dict:
    """Begins without dirty pages, so that no load pays for the writes of the previous one."""
    for disk in nodes.disks:
        disk.sync()
    return nodes.load("produce", topic=topic, partitions=_PARTITIONS, count=run.scaled(count), linger=100, **_LZ4)


def _table_segment(run: Run) -> int:
    return max(1 << 20, run.scaled(_TABLE_SEGMENT))


def _fill_table(run: Run, nodes: Brokers, cluster: Cluster) -> None:
    """Writes each key about twice to a topic that is not compacted yet."""
    _create(nodes, cluster, "table", 1, compaction.compacted(_table_segment(run), dirty_ratio=1))
    nodes.load("produce", topic="table", count=run.scaled(200_000), keys=run.scaled(100_000), **_LZ4)


def _paced(**arguments) -> dict:
    return dict(topic="mix", partitions=_PARTITIONS, size=1024, **arguments)


def _measure_mix(run: Run, nodes: Brokers) -> None:
    """The backlog reader and the compaction start with the measurement window. CPU time counts until the last load has
    ended."""
    load = _paced(rate=50, batch=200, seconds=run.scaled(20), warm=run.scaled(4), late=run.scaled(10))
    command = client.command("mix", nodes.access | load)
    with subprocess.Popen(command, stdout=subprocess.PIPE) as mixed, ThreadPoolExecutor() as pool:
        assert mixed.stdout.readline(), "the mixed load has ended before its window"
        scrubbed = _scrubbed(run, nodes)
        used = nodes.cpu()
        for disk in nodes.disks:
            disk.take()
        compacting = pool.submit(_compact, run, nodes)
        backlog = nodes.load("consume", topic="backlog", partitions=_PARTITIONS, count=run.scaled(_BACKLOG), **EAGER)
        printed = mixed.stdout.readline()
        assert printed, "the mixed load has failed"
        result, compacted = json.loads(printed), compacting.result()
        used = nodes.cpu() - used
    run.record_latency("mix:", result, ("p50", "p99"))
    run.record_end_to_end("mix:", result, ("p50", "p99"))
    run.record("mix: backlog reader, MB/s", backlog["mb_per_s"])
    run.record("mix: compaction ends after, s", compacted)
    run.record("mix: CPU-s/GB written or read", used / (result["bytes"] + backlog["bytes"]) * 1e9)
    run.record("mix: read from the disks, MB", sum(disk.take().read_bytes for disk in nodes.disks) / 1e6)
    if not run.is_kafka:
        run.record("mix: of that, read by the scrub, MB", (_scrubbed(run, nodes) - scrubbed) / 1e6)
    run.record("mix: RSS afterwards, MB", nodes.rss() / 1e6)


def _scrubbed(run: Run, nodes: Brokers) -> float:
    """Returns the bytes that the scrubs of all nodes have read. Kafka has no scrub."""
    pages = [] if run.is_kafka else [metrics.parse(node.page("/metrics")[1]) for node in nodes.nodes]
    assert all(pages), "a node has not sent its metrics"
    return sum(value for page in pages for (name, _), value in page.items() if name == _SCRUBBED)


def _compact(run: Run, nodes: Brokers) -> float:
    began = time.monotonic()
    compaction.compact(nodes, "table", _table_segment(run))
    return time.monotonic() - began
