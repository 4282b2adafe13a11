"""Rows of log compaction."""

import statistics
import time
from concurrent.futures import ThreadPoolExecutor

from bench import system
from bench.run import Run, Single, say

#: The processor seconds that other machines may take from a window. Beyond that, the window does not count.
_CALM = 0.1


def compaction(run: Run) -> None:
    """Compacts a topic with 10 GB and 10 million keys, first alone and then beside a producer."""
    gigabytes = 10 * run.scale
    records = dict(size=1024, count=run.scaled(10e9 / 1024), keys=run.scaled(10e6), acks=1)
    with run.single({"log.cleaner.backoff.ms": "500"}) as node:
        for topic in ("alone", "beside"):
            # A ratio above 1 is impossible, so nothing is compacted yet.
            node.load("partitions", topic=topic, partitions=1, **_compacted(run, dirty_ratio=1))
            node.load("produce", topic=topic, **records)
        used, began, name = node.cpu(), time.monotonic(), f"compact {gigabytes:g} GB of 1 KiB records"
        memory = _compact(run, node, "alone")
        run.record(f"{name}: CPU, s", node.cpu() - used)
        run.record(f"{name}: time, s", time.monotonic() - began)
        run.record(f"{name}: greatest RSS, MB", memory / 1e6)
        _beside_producer(run, node)


def _compacted(run: Run, dirty_ratio: int) -> dict:
    """Returns the settings of a compacted topic."""
    size = max(1 << 20, min(256 << 20, run.scaled(1 << 30)))
    return {"cleanup.policy": "compact", "segment.bytes": size, "min.cleanable.dirty.ratio": dirty_ratio}


def _compact(run: Run, node: Single, topic: str) -> int:
    """Compacts the sealed segments of a topic, and returns the broker's greatest RSS meanwhile in bytes."""
    active = int(node.broker.segments(topic)[-1].stem)
    node.load("configure", topic=topic, **_compacted(run, dirty_ratio=0))
    checkpoint, memory = node.broker.data / "cleaner-offset-checkpoint", 0
    while True:
        assert node.broker.alive(), "the broker ended during a compaction"
        memory = max(memory, node.rss())
        lines = checkpoint.read_text().splitlines()[2:] if checkpoint.exists() else []
        if any(line.startswith(f"{topic} 0 ") and int(line.split()[2]) >= active for line in lines):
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
        running = pool.submit(_compact, run, node, "beside")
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
    """Returns the median of the windows that other machines have hardly disturbed."""
    calm = [p99 for p99, lost in windows if lost <= _CALM]
    if not calm:
        say("other machines disturbed every window, so the p99 says little")
    return statistics.median(calm or [p99 for p99, _ in windows])
