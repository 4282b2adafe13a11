"""Benchmarks of log compaction."""

import statistics
import time
from concurrent.futures import ThreadPoolExecutor

from bench import system
from bench.run import Brokers, Run, Single, say
from harness.nodes.compaction import cleaned_to

#: The CPU steal time in seconds above which a measurement window is discarded.
_CALM = 0.1


def compaction(run: Run) -> None:
    """Compacts a topic with 10 GB and 10 million keys, first alone and then beside a producer."""
    gigabytes = 10 * run.scale
    records = dict(size=1024, count=run.scaled(10e9 / 1024), keys=run.scaled(10e6), acks=1)
    with run.single({"log.cleaner.backoff.ms": "500"}) as node:
        for topic in ("alone", "beside"):
            # A ratio above 1 is impossible, so nothing is compacted yet.
            node.load("partitions", topic=topic, partitions=1, **compacted(_segment(run), dirty_ratio=1))
            node.load("produce", topic=topic, **records)
        used, began, name = node.cpu(), time.monotonic(), f"compact {gigabytes:g} GB of 1 KiB records"
        memory = compact(node, "alone", _segment(run))
        run.record(f"{name}: CPU, s", node.cpu() - used)
        run.record(f"{name}: time, s", time.monotonic() - began)
        run.record(f"{name}: greatest RSS, MB", memory / 1e6)
        _beside_producer(run, node)


def _segment(run: Run) -> int:
    return max(1 << 20, min(256 << 20, run.scaled(1 << 30)))


def compacted(segment_bytes: int, dirty_ratio: int) -> dict:
    """Returns the settings of a compacted topic."""
    return {"cleanup.policy": "compact", "segment.bytes": segment_bytes, "min.cleanable.dirty.ratio": dirty_ratio}


def compact(nodes: Brokers, topic: str, segment_bytes: int) -> int:
    """Compacts the sealed segments of a topic on all nodes, and returns their peak RSS in bytes."""
    active = {node: int(node.segments(topic)[-1].stem) for node in nodes.nodes}
    nodes.load("configure", topic=topic, **compacted(segment_bytes, dirty_ratio=0))
    memory = 0
    while True:
        assert all(node.alive() for node in active), "a broker ended during a compaction"
        memory = max(memory, nodes.rss())
        if all(cleaned_to(node, topic) >= offset for node, offset in active.items()):
            return memory
        time.sleep(0.1)


def _beside_producer(run: Run, node: Single) -> None:
    """Measures a producer in several windows before, during and after a compaction."""

    def window(name: str) -> tuple[float, float]:
        before = system.stolen()
        p99 = node.load("latency", topic="paced", **run.paced(1000, 8))["ack_p99"]
        lost = system.stolen() - before
        say(f"p99 {name}: {p99:.2f} ms; other machines on this host took {lost:.2f} s of processor time")
        return p99, lost

    window("to warm up")
    quiet = [window("alone") for _ in range(3)]
    with ThreadPoolExecutor() as pool:
        running = pool.submit(compact, node, "beside", _segment(run))
        busy = [window("beside a compaction")]
        while not running.done():
            busy.append(window("beside a compaction"))
        running.result()
    quiet += [window("alone") for _ in range(3)]
    # The compaction ended within the last window.
    beside, name = _typical(busy[:-1] or busy), "1000/s x 1 KiB acks=all p99 beside a compaction"
    run.record(f"{name}, ms", beside)
    run.record(f"{name}, times the p99 without", beside / _typical(quiet))


def _typical(windows: list[tuple[float, float]]) -> float:
    """Returns the median of the measurement windows with little CPU steal time."""
    calm = [p99 for p99, lost in windows if lost <= _CALM]
    if not calm:
        say("other machines disturbed every window, so the p99 says little")
    return statistics.median(calm or [p99 for p99, _ in windows])
