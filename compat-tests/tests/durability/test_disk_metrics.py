"""The metrics of a log dir agree with its file system."""

import os

import pytest

from harness.checks import metrics

pytestmark = [pytest.mark.only("ottla", reason="Kafka has no such metrics"), pytest.mark.root("mounts a file system")]


def test_reports_size_and_free_space_when_a_file_is_added(new_watched):
    """The node has its own file system, so other tests do not change the free space."""
    machines = new_watched("1")
    node = machines.nodes[1]
    port = int(node.overrides["ottla.http.address"].rpartition(":")[2])

    def agreed_free_bytes() -> float | None:
        samples = {name: value for (name, _), value in metrics.parse(metrics.get(port, "/metrics")[1]).items()}
        reported = samples.get("ottla_log_dir_size_bytes"), samples.get("ottla_log_dir_free_bytes")
        disk = os.statvfs(node.data)
        assert disk.f_bavail < disk.f_bfree, "the blocks that ext4 reserves for root do not count as free"
        return reported[1] if reported == (disk.f_blocks * disk.f_frsize, disk.f_bavail * disk.f_frsize) else None

    before = machines.until("the values of statvfs", agreed_free_bytes)
    with (node.data / "other").open("wb") as other:
        os.posix_fallocate(other.fileno(), 0, 20 << 20)
    assert machines.until("the new values of statvfs", agreed_free_bytes) < before - (10 << 20)
