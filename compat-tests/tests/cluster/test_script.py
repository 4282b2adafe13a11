"""Tests scripts/cluster: its startup, its commands and its shutdown.
Kafka also starts with the properties that it writes."""

import os
import re
import signal
import subprocess
from pathlib import Path

import pytest

from harness import settings
from harness.checks import metrics
from harness.clients.rdkafka import produce, read_all
from harness.nodes.cluster import Cluster
from harness.ports import free_base
from harness.topics import make_topic
from harness.waiting import until

SCRIPT = settings.CHECKOUT / "scripts/cluster"


@pytest.fixture
def script(tmp_path):
    """Runs scripts/cluster in the background with its own directory, and stops it after the test."""
    running = []
    # Brokers use ports from the base port on, controllers 100 above, metrics 200 above, and consoles 300 above.
    base = free_base([*range(6), *range(100, 106), *range(200, 206), *range(300, 306)])

    def run(*arguments: str):
        out = (tmp_path / "out").open("wb")
        kafka = ["--kafka"] if settings.TARGET == "kafka" else []
        environment = {**os.environ, "OTTLA_BIN": str(settings.OTTLA_BIN)}
        command = [str(SCRIPT), *arguments, *kafka, "--dir", str(tmp_path / "nodes"), "--base-port", str(base)]
        running.append(
            subprocess.Popen(command, stdout=out, stderr=subprocess.STDOUT, env=environment, process_group=0)
        )

        def started():
            printed = (tmp_path / "out").read_text(errors="replace")
            assert running[-1].poll() is None, printed[-3000:]
            return re.search(r"^bootstrap\.servers=(\S+)", printed, re.MULTILINE)

        return running[-1], until("the cluster", started, 2 * settings.PATIENCE)[1], tmp_path / "nodes"

    yield run
    for process in running:
        if process.poll() is None:
            process.terminate()
            process.wait(timeout=settings.PATIENCE)


def run_command(directory: Path, *words: str) -> str:
    done = subprocess.run(
        [str(SCRIPT), *words, "--dir", str(directory)], capture_output=True, text=True, timeout=2 * settings.PATIENCE
    )
    return done.stdout + done.stderr


@pytest.mark.parametrize("layout, brokers, nodes", [("3", 3, 3), ("3+2", 2, 5)])
def test_starts_serves_and_ends(script, layout, brokers, nodes):
    process, bootstrap, directory = script(layout)
    assert len(bootstrap.split(",")) == brokers and len(list(directory.glob("node*/server.properties"))) == nodes
    if settings.TARGET == "ottla":
        printed = (directory.parent / "out").read_text()
        ports = set(re.findall(r"http://127\.0\.0\.1:(\d+)/metrics, ", printed))
        assert len(ports) == nodes and all(metrics.get(int(port), "/metrics")[0] == 200 for port in ports)
        assert "Metrics are unavailable" not in printed and "has no effect" not in printed
    if layout == "3":
        assert run_command(directory, "kill", "2").startswith("node 2: ended with -9")
        assert "is not running" in run_command(directory, "pause", "2")
        assert run_command(directory, "start", "2").startswith("node 2: running")
        assert run_command(directory, "pause", "3").startswith("node 3: paused")
        assert run_command(directory, "resume", "3").startswith("node 3: running")
        assert run_command(directory, "restart", "1").startswith("node 1: running")
        assert "there is no node 9" in run_command(directory, "kill", "9")
        assert run_command(directory, "status").count("running") == 3
    process.send_signal(signal.SIGINT)
    assert process.wait(timeout=2 * settings.PATIENCE) == 0
    assert not directory.exists(), "without --keep, the directory is removed"


@pytest.mark.only("ottla", reason="the script's messages do not depend on the target")
@pytest.mark.parametrize(
    "arguments, message",
    [
        (["three"], "is not a layout"),
        (["3+0"], "is not a layout"),
        (["3", "--override", "a"], "expected KEY=VALUE"),
        (["kill", "1"], "no cluster runs in"),
        (["kill"], "usage: scripts/cluster kill N"),
        (["3", "--base-port", "1"], "expected 1024"),
    ],
)
def test_mistakes_are_explained(tmp_path, arguments, message):
    assert message in run_command(tmp_path / "none", *arguments)


@pytest.mark.only("ottla", reason="the test moves a directory from Ottla to Kafka")
@pytest.mark.explore
@pytest.mark.heavy
def test_the_same_properties_start_kafka(tmp_path):
    """Kafka starts with the unchanged files that were written for Ottla."""
    ours = Cluster(tmp_path / "ours", "3", "ottla")
    texts = {n: node.config.read_text() for n, node in ours.nodes.items()}
    try:
        ours.start()
        make_topic(ours, "kept", 3)
        produce(ours.bootstrap, "kept", [{"value": str(i), "partition": i % 3} for i in range(30)])
        ours.stop()
        for node in ours.nodes.values():
            node.data.rename(node.directory / "data-of-ottla")
            node.become("kafka")
        ours.start()
        assert {n: node.config.read_text() for n, node in ours.nodes.items()} == texts
        make_topic(ours, "fresh", 3)
        produce(ours.bootstrap, "fresh", [{"value": "x"}])
        assert [m.value() for m in read_all(ours.bootstrap, "fresh")] == [b"x"]
    finally:
        ours.close()
