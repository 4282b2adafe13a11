"""A power failure before the first regular checkpoint of a log does not look like lost files (docs/adr/0081)."""

import pytest

from harness.disks import disk
from harness.disks.client import EARLIEST, Client, error_in, produce_body
from harness.waiting import until
from harness.wire.raw import build_batch

pytestmark = [
    pytest.mark.only("ottla", reason="Kafka does not look for lost files"),
    pytest.mark.root("mounts file systems on loop devices"),
]

PARTITION = ("t", 0)
#: Each segment holds one batch, and retention keeps three segments.
CONFIG = {"internal.segment.bytes": "4096", "retention.bytes": "8192"}
QUICK = {"log.retention.check.interval.ms": "100", "log.initial.task.delay.ms": "0"}


def test_truncates_at_a_gap_when_power_fails_after_retention(new_machines):
    """Retention creates `leader-epoch-checkpoint`. The kernel then writes all segments but the middle one."""
    machines = new_machines("1", "ext4", overrides=QUICK)
    node, client = machines.nodes[1], Client(machines)
    client.create("t", [[1]], CONFIG)
    body = produce_body({PARTITION: build_batch([bytes(3000)])}, acks=1)
    for _ in range(4):
        until("a write", lambda: error_in(client.ask(node, "Produce", 8, body)) == 0)
    until("the deletion of the oldest segment", lambda: "deleted old segments" in node.log)
    first, _, last = node.segments(*PARTITION)
    for path in (first, last, last.parent):
        disk.persist(path)
    machines.cut_power(node)
    machines.boot()
    assert "has lost records" not in node.log
    assert client.list_offset(PARTITION, EARLIEST) == 1
    assert until("a reading", lambda: client.read(PARTITION)).records[0].offset == 1
