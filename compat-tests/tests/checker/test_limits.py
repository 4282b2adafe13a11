"""The simulated slow disks and the memory limits really enforce and measure their limits.
A busy machine can only lengthen the durations that are checked."""

import mmap
import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from harness import settings
from harness.disks.disk import opened, persist
from harness.disks.page_cache import still_cached
from harness.waiting import until

MIB = 1 << 20
#: A test that has a disk and a limit, and waits for a write. It prints the device's process and the cgroup.
DOOMED = """
import pathlib, sys
from harness.disks import disk, slow
from harness.nodes.memory_limit import MemoryLimit
with disk.private_mounts():
    made = slow.SlowDisk(pathlib.Path(sys.argv[1]))
    made.create()
    (made.place / "file").write_bytes(b"dirty")
    with made.held():
        print(made.pid, MemoryLimit(64).place, flush=True)
        sys.stdin.read()
"""

pytestmark = pytest.mark.root("mounts file systems and creates cgroups")


def seconds_to_read(file: Path, size: int, times: int) -> float:
    """Reads the start of the file from the device, one request after the other."""
    began = time.monotonic()
    with opened(file, os.O_RDONLY | os.O_DIRECT) as descriptor, mmap.mmap(-1, size) as aligned:
        for _ in range(times):
            assert os.preadv(descriptor, [aligned], 0) == size
    return time.monotonic() - began


@pytest.mark.parametrize("file_system", ["ext4", "xfs"])
def test_counts_only_what_reaches_the_device(new_broker, slow_disk, file_system):
    disk = slow_disk(new_broker(), file_system)
    file = disk.place / "a.log"
    content = os.urandom(4 * MIB)
    file.write_bytes(content)
    with still_cached([file]):
        persist(file)
        work = disk.take()
        assert 4 * MIB <= work.written_bytes < 5 * MIB and work.writes >= 16 and work.flushes >= 1
        assert file.read_bytes() == content
        assert disk.take().read_bytes == 0
    disk.forget()
    assert file.read_bytes() == content
    assert 4 * MIB <= disk.take().read_bytes < 5 * MIB


def test_is_never_faster_than_its_limits(new_broker, slow_disk):
    disk = slow_disk(new_broker())
    file = disk.place / "file"
    file.write_bytes(bytes(MIB))
    persist(file)
    disk.limit(ms=20)
    assert seconds_to_read(file, 4096, 10) >= 0.2
    # An idle disk has accumulated a burst allowance of 20 ms.
    disk.limit(iops=100)
    assert seconds_to_read(file, 4096, 22) >= 0.2
    disk.limit(mb_per_s=10)
    assert seconds_to_read(file, MIB, 3) >= 0.29


def test_takes_more_requests_while_reads_are_held(new_broker, slow_disk):
    disk = slow_disk(new_broker())
    file = disk.place / "file"
    other = disk.place / "other"
    for each in (file, other):
        each.write_bytes(bytes(4096))
        persist(each)
    with ThreadPoolExecutor(4) as pool, disk.held(writes=False):
        reads = [pool.submit(seconds_to_read, file, 4096, 1) for _ in range(4)]
        until("four waiting reads", lambda: disk.waiting_reads == 4)
        os.utime(other)
        persist(other)
        assert not any(read.done() for read in reads)
    assert all(read.result() for read in reads)


def test_kills_a_process_only_beyond_its_limit(new_broker, memory_limit):
    limit = memory_limit(new_broker(), 64)
    fill = lambda size: subprocess.run([*limit.prefix, sys.executable, "-c", f"b'x' * {size}"]).returncode
    assert (fill(20 * MIB), limit.kills) == (0, 0)
    assert 20 * MIB < limit.peak < 64 * MIB
    assert (fill(100 * MIB), limit.kills) == (-9, 1)


def test_runs_a_broker_on_its_disk_and_in_its_limit(new_broker, slow_disk, memory_limit):
    broker = new_broker()
    disk = slow_disk(broker)
    limit = memory_limit(broker, 1024)
    broker.start()
    assert disk.take().flushes > 0
    assert limit.anonymous > MIB


def test_leaves_nothing_when_the_test_is_killed(tmp_path, new_broker, slow_disk, memory_limit):
    # The fixtures find out whether the test applies.
    probe = new_broker()
    slow_disk(probe)
    memory_limit(probe, 64)

    def has_loop_device() -> bool:
        listed = subprocess.run(["losetup", "--list", "--output", "BACK-MAJ:MIN"], capture_output=True, text=True)
        return image in listed.stdout.split()

    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen([sys.executable, "-c", DOOMED, tmp_path / "doomed"], cwd=settings.ROOT, **pipes) as doomed:
        server, cgroup = doomed.stdout.readline().split()
        mounts = Path(f"/proc/{doomed.pid}/mountinfo").read_text().splitlines()
        [image] = [line.split()[2] for line in mounts if "doomed-device/image" in line]
        assert has_loop_device()
        doomed.kill()
    until("the end of the cgroup", lambda: not Path(cgroup).exists())
    until("the end of the device's process", lambda: not Path(f"/proc/{server}/fd/0").exists())
    until("a free loop device", lambda: not has_loop_device())
