"""Power failures during `ottla storage restore`, and directly after it."""

import shutil
import subprocess
import time

import pytest

from harness import settings, tiering
from harness.checks import metrics
from harness.ports import free_port
from harness.waiting import until

pytestmark = [
    pytest.mark.only("ottla", reason="Kafka has no restore"),
    pytest.mark.root("mounts file systems on loop devices"),
    pytest.mark.long,
    pytest.mark.timeout(600),
]

#: The number of power failures, which are spread over the duration of a restore.
CUTS = 20


@pytest.mark.parametrize("file_system", ["ext4", "xfs"])
def test_restores_all_records_when_power_is_cut(new_machines, tmp_path, file_system):
    port = free_port()
    backups = {"ottla.remote.backup.interval.ms": "100", "ottla.http.address": f"127.0.0.1:{port}"}
    machines = new_machines("1", file_system, overrides=tiering.properties(tmp_path / "store") | backups)
    node, disk = machines.nodes[1], machines.disks[machines.nodes[1]]
    tiering.offloaded(node, "orders")
    now, backed_up = time.time(), metrics.sample("ottla_backup_timestamp_seconds")
    until("a backup", lambda: metrics.parse(metrics.get(port, "/metrics")[1])[backed_up] > now)
    machines.kill(node)
    # Each round then restores from the same backup.
    node.overrides["ottla.remote.backup.interval.ms"] = "-1"
    node.configure()
    command = [*node.binary, "storage", "restore", "-c", str(node.config)]

    def restore_and_cut(seconds: float) -> float:
        """Cuts the power after that time, or after the command has finished. Returns the time of the power failure."""
        for entry in node.data.iterdir():
            shutil.rmtree(entry) if entry.is_dir() else entry.unlink()
        disk.sync()
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
            began = time.monotonic()
            while (status := process.poll()) is None and time.monotonic() < began + seconds:
                time.sleep(0.0005)
            took = time.monotonic() - began
            disk.cut()
            process.kill()
        disk.remount()
        assert status in (None, 0)
        if status is None:
            again = node.storage(*command[-3:])
            assert again.returncode == 0 or "already formatted" in again.stderr, again.stderr
        machines.boot()
        tiering.check(node, "orders", 0, 30)
        machines.kill(node)
        return took

    whole = restore_and_cut(settings.PATIENCE)
    for cut in range(CUTS):
        restore_and_cut(whole * cut / CUTS)
