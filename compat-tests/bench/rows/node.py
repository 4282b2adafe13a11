"""Benchmarks of one node: startup time, idle cost, throughput and latency."""

import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from bench import client, system
from bench.run import Run, Single

#: The seconds between two syncs of rolled segments by Ottla's flusher.
FLUSH_INTERVAL = 30
#: The time in seconds for which Ottla serves newly written or verified records without verifying them again.
VERIFY_INTERVAL = 30
#: By default, librdkafka pauses for a second whenever its queue is full.
EAGER = {"fetch.queue.backoff.ms": 10}


def start(run: Run) -> None:
    """Measures the first startup. Only Ottla's time includes formatting the log directory."""
    with run.single(start=False) as node:
        if run.is_kafka:
            node.broker.format()
        result = node.first_ack("first", *([] if run.is_kafka else ["--auto-format"]))
        run.record("start to first acknowledged produce, ms", result["first_ack_ms"])


def idle(run: Run) -> None:
    """Measures a node without clients, and then with idle connections."""
    with run.single() as node:
        time.sleep(run.scaled(20))
        run.record("idle CPU, %", node.idle_percent(run.scaled(20)))
        run.record("idle RSS, MB", node.rss() / 1e6)
        idle_connections(run, node, "idle connections")


def idle_connections(run: Run, node: Single, name: str) -> None:
    """Measures the broker's memory and CPU time for idle connections."""
    count, memory, used = run.scaled(5000), node.rss(), node.cpu()
    command = client.command("connections", node.access | {"count": count})
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as held:
        assert held.stdout.readline(), "the client could not open its connections"
        run.record(f"{name}: RSS each, KB", (node.rss() - memory) / count / 1e3)
        run.record(f"{name}: CPU each, us", (node.cpu() - used) / count * 1e6)


def warm_up(run: Run, node: Single) -> None:
    """Warms up the JVM, which compiles frequently used code during the first gigabytes. Ottla gets the same load."""
    node.load("produce", topic="warm", size=1024, count=run.scaled(2_000_000), acks=1)


def throughput(run: Run) -> None:
    """Measures producers and a consumer at full speed."""
    large, small = dict(size=1024, count=run.scaled(1_500_000)), dict(size=100, count=run.scaled(6_000_000))
    loads = {
        "1 KiB acks=1": dict(large, topic="p1", acks=1),
        "1 KiB acks=all": dict(large, topic="pall", acks="all"),
        "1 KiB acks=1, 8 producers": dict(large, topic="p8", acks=1, producers=8),
        "100 B acks=1": dict(small, topic="p100b", acks=1),
    }
    # A producer with 100 partitions sends small requests unless it has a long linger. Both are measured.
    for linger in (5, 100):
        for name, records in (("1 KiB", large), ("100 B", small)):
            many = dict(records, topic=f"many{records['size']}-{linger}", acks=1, partitions=100, linger=linger)
            loads[f"{name}, 100 partitions, linger {linger} ms"] = many
    with run.single() as node:
        warm_up(run, node)
        for name, arguments in loads.items():
            if "partitions" in arguments:
                node.load("partitions", topic=arguments["topic"], partitions=arguments["partitions"])
            run.record_throughput(f"produce {name}", node.load("produce", **arguments))
            if arguments["topic"] == "pall":
                written = time.monotonic()
        if not run.is_kafka:
            time.sleep(max(0, written + VERIFY_INTERVAL - time.monotonic()))
        cold = system.drop_caches()
        first = node.load("consume", topic="pall", **large)
        if cold:
            run.record_throughput("consume 1 KiB cold", first)
        run.record_throughput("consume 1 KiB cached", node.load("consume", topic="pall", **large))
        run.record("RSS after load, MB", node.rss() / 1e6)


def first_read(run: Run, cloud: bool = False) -> None:
    """Measures a consumer that begins 2 s after the producer has ended. A first topic warms up the JVM.

    The scrub is off, because its reads from the disk would count as the consumer's.
    """
    records = dict(size=1024, count=run.scaled(500_000))
    with run.single({"ottla.log.scrub.bytes.per.second": "0"}, cloud=cloud) as node:
        for topic in ("warm", "fresh"):
            node.load("produce", topic=topic, acks=1, **records)
            time.sleep(2)
            before = system.read_from_disks(node.broker.pid)
            result = node.load("consume", topic=topic, **records, **EAGER)
        name = ("one node: " if cloud else "") + "first read of fresh records, 2 s late"
        run.record_throughput(name, result)
        run.record(f"{name}: read from the disk, MB", (system.read_from_disks(node.broker.pid) - before) / 1e6)


def latency(run: Run) -> None:
    """Measures a producer with a fixed rate, and its consumer."""
    with run.single() as node:
        if run.is_kafka:
            node.load("latency", topic="warm", **run.paced(2000, 10))
        result, name = node.load("latency", topic="paced", **run.paced(1000, 20)), "1000/s x 1 KiB acks=all"
        run.record_latency(name, result)
        for quantile in ("p50", "p99", "p999"):
            run.record(f"{name} end to end {quantile}, ms", result[f"e2e_{quantile}"])
        run.record(f"{name}: CPU per record, us", result["cpu"] / result["records"] * 1e6)


def rolls(run: Run) -> None:
    """Measures two producers at once, while their segments roll every one or two seconds.

    The producer with acks=1 leaves its segments to the flusher. The one with acks=all shares the disk with the flusher.
    The window is one interval of the flusher at every scale, so it includes the syncs of a whole interval.
    """
    rates, window = {"1": 1000, "all": 500}, dict(size=4096, warm=3, seconds=FLUSH_INTERVAL)
    with run.single({"log.segment.bytes": str(4 << 20)}) as node, ThreadPoolExecutor() as pool:
        loads = {
            acks: pool.submit(node.load, "latency", topic=f"acks-{acks}", rate=rate, acks=acks, **window)
            for acks, rate in rates.items()
        }
        for acks, load in loads.items():
            name, result = f"segments of 4 MiB, {rates[acks]}/s x 4 KiB acks={acks}", load.result()
            assert len(node.broker.segments(f"acks-{acks}")) > 10, "the segments did not roll"
            run.record_latency(name, result, ("p50", "p99", "p999", "max"))
