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
#: The limits of the Java producer's defaults. Idempotence stays off, because librdkafka then sends a partition's next
#: batch only when fewer than five of its records, rather than requests, are in flight.
SMALL_BATCHES = {"acks": "all", "batch.size": 16384, "max.in.flight": 5}
#: Together, these producers queue as much as a single one. With 256 MiB each, they would allocate the whole load at
#: once, and the row would mostly measure the client's first use of that memory.
EIGHT_PRODUCERS = {"producers": 8, "queue.buffering.max.kbytes": 32768}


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
    """Fills the page cache, and warms up the JVM with large and small batches and with a consumer."""
    node.fill_page_cache("filler")
    records = dict(topic="warm", size=1024, count=run.scaled(150_000))

    def step() -> None:
        node.load("produce", acks=1, **records)
        node.load("produce", **records, **SMALL_BATCHES)
        node.load("produce", topic="warm-100b", size=100, count=run.scaled(500_000), acks=1)
        node.load("consume", **records, **EAGER)

    node.warm_up(step)


def throughput(run: Run) -> None:
    """Measures producers and a consumer at full speed. The page cache is full, as on any broker that has run for a
    while. Otherwise a virtual machine would mostly measure the first use of its memory."""
    large, small = dict(size=1024, count=run.scaled(1_000_000)), dict(size=100, count=run.scaled(4_000_000))
    loads = {
        "1 KiB acks=1": dict(large, topic="p1", acks=1),
        "1 KiB acks=all": dict(large, topic="pall", acks="all"),
        "1 KiB acks=all, batches of 16 kB": dict(SMALL_BATCHES, topic="p16k", size=1024, count=run.scaled(300_000)),
        "1 KiB acks=1, 8 producers": dict(large | EIGHT_PRODUCERS, topic="p8", acks=1),
        "100 B acks=1": dict(small, topic="p100b", acks=1),
    }
    # A producer with 100 partitions sends small requests unless it has a long linger. Both are measured.
    for linger in (5, 100):
        for name, records in (("1 KiB", large), ("100 B", small)):
            many = dict(records, topic=f"many{records['size']}-{linger}", acks=1, partitions=100, linger=linger)
            loads[f"{name}, 100 partitions, linger {linger} ms"] = many
    with run.single(limited=True) as node:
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
        node.load("produce", topic="warm", acks=1, **records)
        node.warm_up(lambda: node.load("consume", topic="warm", **records, **EAGER))
        node.load("produce", topic="fresh", acks=1, **records)
        time.sleep(2)
        before = system.read_from_disks(node.broker.pid)
        result = node.load("consume", topic="fresh", **records, **EAGER)
        name = ("one node: " if cloud else "") + "first read of fresh records, 2 s late"
        run.record_throughput(name, result)
        run.record(f"{name}: read from the disk, MB", (system.read_from_disks(node.broker.pid) - before) / 1e6)


def latency(run: Run) -> None:
    """Measures a producer with a fixed rate and its consumer: on a settled disk, and right after a bulk load."""
    name, paced = "1000/s x 1 KiB acks=all", run.paced(1000, 20)
    with run.single() as node:
        bulk = lambda count: node.load("produce", topic="bulk", size=1024, count=run.scaled(count), acks=1)
        bulk(100_000)
        node.warm_up(lambda: node.load("latency", topic="warm", **run.paced(2000, 5) | {"warm": 0}))
        run.settle(node)
        result = node.load("latency", topic="paced", **paced)
        run.record_latency(name, result)
        run.record_end_to_end(name, result)
        run.record(f"{name}: CPU per record, us", result["cpu"] / result["records"] * 1e6)
        result = node.load("latency", after=lambda: bulk(500_000), topic="paced", **paced | {"warm": 0})
        run.record_latency(f"{name} after a bulk load,", result, ("p50", "p99"))
        run.record_end_to_end(f"{name} after a bulk load,", result, ("p50", "p99"))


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
