"""Tests that a node works while its standard output is blocked, and accounts for its log lines afterwards."""

import os
import re
import signal
from pathlib import Path

import pytest

from harness.clients.rdkafka import create_topic
from harness.disks.disk import Disk, private_mounts
from harness.disks.skips import if_applicable
from harness.nodes.broker import STARTED
from harness.waiting import until
from harness.wire.connection import Connection

pytestmark = pytest.mark.only("ottla", reason="Kafka's threads wait for their log lines")

#: The lines of this many requests have 3 MB, which exceeds the queue.
REQUESTS = 300
CLIENT_ID = "x" * 10_000


@pytest.fixture
def node(new_broker, monkeypatch):
    monkeypatch.setenv("OTTLA_LOG", "info,kafka.request.logger=debug")
    return new_broker()


def flood_and_create_topic(node):
    with Connection(node, client_id=CLIENT_ID) as connection:
        for _ in range(REQUESTS):
            connection.ask("ApiVersions", 0, {})
    create_topic(node.bootstrap, "audited", 1)


def check_account(log: str):
    lost = sum(map(int, re.findall(r"Lost (\d+) log lines, 0 of them from the audit log", log)))
    assert 0 < REQUESTS - log.count(CLIENT_ID) <= lost
    assert "Created topic audited" in log


def test_serves_when_the_disk_of_its_output_hangs(node, tmp_path):
    with if_applicable(), private_mounts():
        disk = Disk(tmp_path / "output", "ext4")
        disk.create()
        node.log_file = disk.place / "server.out"
        node.start()
        with disk.frozen():
            flood_and_create_topic(node)
        assert node.terminate() == 0
        check_account(node.log)


@pytest.fixture
def pipe(node, monkeypatch):
    """The output of the started node."""
    reader, writer = os.pipe()
    node.format()
    with monkeypatch.context() as patch:
        patch.setattr(node, "log_file", Path(f"/proc/self/fd/{writer}"))
        node.spawn()
    os.close(writer)
    with open(reader) as output:
        assert any(STARTED in line for line in output)
        yield output


def test_writes_last_lines_when_pipe_is_read_after_stop(node, pipe):
    flood_and_create_topic(node)
    node.process.send_signal(signal.SIGTERM)
    until("the workers to end", lambda: node.thread_state("ottla-worker") is None)
    check_account(pipe.read())


@pytest.mark.long
def test_ends_when_its_pipe_is_never_read(node, pipe):
    flood_and_create_topic(node)
    assert node.terminate() == 0
