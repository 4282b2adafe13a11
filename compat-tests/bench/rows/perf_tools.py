"""Benchmarks with `kafka-producer-perf-test` and `kafka-consumer-perf-test`, which most people run first.

The tools keep their default settings, and each run has a new JVM, as it has when a user starts their scripts.
"""

import os
import re
import subprocess

from bench.run import JVM, Run, Single
from harness import settings

_SIZE = 1024
#: The heap and the flags of the tools' own scripts.
_TOOL_JVM = {"KAFKA_HEAP_OPTS": "-Xmx512M", "KAFKA_JVM_OPTS": JVM["KAFKA_JVM_OPTS"]}
#: The seconds after which a tool is killed.
_TIMEOUT = 900


def with_defaults(run: Run, cloud: bool = False) -> None:
    """Measures the producer with one partition and with twelve, and the consumer of the twelve."""
    count, prefix = run.scaled(200_000), "one node: " if cloud else ""
    with run.single(cloud=cloud) as node:
        for topic, partitions in (("warm", 12), ("one", 1), ("twelve", 12)):
            node.load("partitions", topic=topic, partitions=partitions)
        node.warm_up(lambda: [tool(node, "warm", run.scaled(100_000)) for tool in (_produce, _consume)])
        for topic, name in (("one", "1 partition"), ("twelve", "12 partitions")):
            run.settle(node)
            run.record(f"{prefix}kafka-producer-perf-test, {name}: MB/s", _produce(node, topic, count))
        run.record(f"{prefix}kafka-consumer-perf-test, 12 partitions: MB/s", _consume(node, "twelve", count))


def _produce(node: Single, topic: str, count: int) -> float:
    """Returns MB/s. The tool's own figure with that name is in MiB/s."""
    printed = _tool(node, "ProducerPerformance", topic, count, "--record-size", str(_SIZE), "--throughput", "-1")
    total = re.search(r"^(\d+) records sent, ([\d.]+) records/sec.* 99th", printed, re.MULTILINE)
    assert total and int(total[1]) == count, f"kafka-producer-perf-test has not sent {count} records:\n{printed}"
    return float(total[2]) * _SIZE / 1e6


def _consume(node: Single, topic: str, count: int) -> float:
    """Returns MB/s, without the time to join the group, which is mostly `group.initial.rebalance.delay.ms`."""
    printed = _tool(node, "ConsumerPerformance", topic, count)
    lines = printed.splitlines()
    total = dict(zip(lines[0].split(", "), lines[-1].split(", ")))
    consumed = int(total.get("data.consumed.in.nMsg", 0))
    assert consumed >= count, f"kafka-consumer-perf-test has not received {count} records:\n{printed}"
    return float(total["fetch.nMsg.sec"]) * _SIZE / 1e6


def _tool(node: Single, main: str, topic: str, count: int, *options: str) -> str:
    """Runs a tool, and returns its standard output. The locale is fixed, because it affects the format of numbers."""
    program = [settings.ROOT / "kafka/run-class", settings.KAFKA_TOOLS_VERSION, f"org.apache.kafka.tools.{main}"]
    arguments = ["--bootstrap-server", node.broker.bootstrap, "--topic", topic, "--num-records", str(count), *options]
    environment = os.environ | _TOOL_JVM | {"LC_ALL": "C"}
    return subprocess.check_output([*program, *arguments], env=environment, text=True, timeout=_TIMEOUT)
